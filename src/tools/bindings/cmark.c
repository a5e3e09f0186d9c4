/*
 * moonclave.cmark: reads GitHub's Markdown with tables, with cmark-gfm.
 *
 *   html(source) -> text
 *   parse(source) -> node
 *       A node is the list of its children, with the fields that cli/docs/markdown.lua describes.
 */
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"

#include <assert.h>
#include <cmark-gfm-core-extensions.h>
#include <cmark-gfm.h>
#include <stdlib.h>

/* A node makes pages on several threads, and registering is not thread-safe. */
[[gnu::constructor]] static void register_extensions(void)
{
    cmark_gfm_core_extensions_ensure_registered();
}

/* The caller frees the document. cmark-gfm aborts if it lacks memory. */
static cmark_node *parse_argument(lua_State *L)
{
    const struct slice source = check_slice(L, 1);
    cmark_syntax_extension *tables = cmark_find_syntax_extension("table");
    assert(tables != NULL);
    cmark_parser *parser = cmark_parser_new(CMARK_OPT_DEFAULT);
    cmark_parser_attach_syntax_extension(parser, tables);
    cmark_parser_feed(parser, (const char *)source.data, source.size);
    cmark_node *document = cmark_parser_finish(parser);
    cmark_parser_free(parser);
    return document;
}

static int html(lua_State *L)
{
    cmark_node *document = parse_argument(L);
    char *text = cmark_render_html(document, CMARK_OPT_DEFAULT, NULL);
    cmark_node_free(document);
    lua_pushstring(L, text);
    free(text);
    return 1;
}

static void push_node(lua_State *L, cmark_node *node)
{
    luaL_checkstack(L, 2, "the Markdown is nested too deeply");
    lua_newtable(L);
    lua_pushstring(L, cmark_node_get_type_string(node));
    lua_setfield(L, -2, "kind");
    lua_pushstring(L, cmark_node_get_literal(node));
    lua_setfield(L, -2, "text");
    lua_pushstring(L, cmark_node_get_url(node));
    lua_setfield(L, -2, "target");
    if (cmark_node_get_type(node) == CMARK_NODE_HEADING) {
        lua_pushinteger(L, cmark_node_get_heading_level(node));
        lua_setfield(L, -2, "level");
    } else if (cmark_node_get_list_type(node) == CMARK_ORDERED_LIST) {
        lua_pushinteger(L, cmark_node_get_list_start(node));
        lua_setfield(L, -2, "start");
    }

    lua_Integer count = 0;
    for (cmark_node *child = cmark_node_first_child(node); child; child = cmark_node_next(child)) {
        push_node(L, child);
        lua_rawseti(L, -2, ++count);
    }
}

static int parse(lua_State *L)
{
    cmark_node *document = parse_argument(L);
    push_node(L, document);
    cmark_node_free(document);
    return 1;
}

int luaopen_moonclave_cmark(lua_State *L)
{
    static const luaL_Reg functions[] = {{"html", html}, {"parse", parse}, {NULL, NULL}};
    luaL_newlib(L, functions);
    return 1;
}
