/*
 * moonclave.secret: the cluster's secret and its tokens (node/secure/secret.h), for commands.
 * `path` names a file of secrets, of which the first is used. Functions that fail return nil, the
 * error's code and its text.
 *
 *   make() -> text                            Makes a secret. If stdout is a file, makes that file
 *                                             private.
 *   is_token(text) -> boolean                 Returns true if the text has the form of a token.
 *   operator(path) -> text                    Returns the token that proves that its bearer has the
 *                                             secret.
 *   token(path, role, name, until) -> text    Returns a token that is valid until this time, in
 *                                             seconds since 1970.
 */
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"
#include "node/secure/secret.h"

#include <sys/stat.h>
#include <unistd.h>

static int make(lua_State *L)
{
    char text[SECRET_TEXT_SIZE + 1];
    struct stat output;
    if (fstat(STDOUT_FILENO, &output) == 0 && S_ISREG(output.st_mode))
        (void)fchmod(STDOUT_FILENO, S_IRUSR | S_IWUSR);
    secret_make(text);
    return push_text(L, text);
}

static int push_token(lua_State *L, const char *path, const char *identity)
{
    struct secrets secrets;
    struct credential credential;
    struct error error;
    char text[TOKEN_TEXT_MAX + 1];
    if (secrets_read(path, &secrets, &error) != ERROR_OK) return push_failure(L, &error);
    secrets_credential(&secrets, identity, &credential);
    token_write(&credential, text);
    return push_text(L, text);
}

static int token(lua_State *L)
{
    struct access access = {.until_s = check_u64(L, 4)};
    struct slice name = check_slice(L, 3);
    struct error error;
    char identity[ACCESS_IDENTITY_MAX + 1];
    snprintf(access.name, sizeof access.name, "%s", lua_tostring(L, 3));
    if (!role_from_name(check_slice(L, 2), &access.role))
        error_set(&error, ERROR_USAGE, "a role is read, write, operate or admin");
    else if (!access_name_valid(name) || !access_identity(&access, identity))
        error_set(&error, ERROR_USAGE, "a name is 1 to %d letters, digits, - and _",
                  ACCESS_NAME_MAX);
    else
        return push_token(L, luaL_checkstring(L, 1), identity);
    return push_failure(L, &error);
}

static int operator(lua_State *L)
{
    return push_token(L, luaL_checkstring(L, 1), "operator");
}

static int is_token(lua_State *L)
{
    struct credential credential;
    lua_pushboolean(L, token_read(check_slice(L, 1), &credential));
    return 1;
}

int luaopen_moonclave_secret(lua_State *L)
{
    static const luaL_Reg functions[] = {{"is_token", is_token}, {"make", make},
                                         {"operator", operator}, {"token", token}, {NULL, NULL}};
    luaL_newlib(L, functions);
    return 1;
}
