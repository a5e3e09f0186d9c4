/* Verdicts: see verdict.h. The bytes are a map with sorted keys, like all answers. */
#include "host/requests/health_report.h"

#include "base/msgpack/mp.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

const char *health_name(enum health health)
{
    static const char *const names[] = {
        [HEALTH_OK] = "healthy",
        [HEALTH_DEGRADED] = "degraded",
        [HEALTH_UNAVAILABLE] = "unavailable",
    };
    return names[health];
}

struct verdict_server *verdict_server(struct verdict *verdict, const char *id)
{
    for (size_t i = 0; i < verdict->server_count; i++) {
        if (strcmp(verdict->servers[i].id, id) == 0) return &verdict->servers[i];
    }
    return NULL;
}

void verdict_add_problem(struct verdict *verdict, const char *code, const char *id, bool disables, bool notes,
                         const char *format, ...)
{
    struct verdict_server *server = verdict_server(verdict, id);
    if (server != NULL && disables) server->good = false;
    if (verdict->problem_count == VERDICT_PROBLEMS_MAX) return;
    struct verdict_problem *problem = &verdict->problems[verdict->problem_count++];
    *problem = (struct verdict_problem){.disables = disables, .notes = notes};
    snprintf(problem->code, sizeof problem->code, "%s", code);
    snprintf(problem->id, sizeof problem->id, "%s", id);
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(problem->text, sizeof problem->text, format, arguments);
    va_end(arguments);
}

/* ---- judging ---- */

/* The most important problem: first the reason why a server does not count, then its silence, then other problems, then
 * notes. */
static const struct verdict_problem *first_reason(const struct verdict *verdict)
{
    const struct verdict_problem *first = NULL;
    int rank = 0;
    for (size_t i = 0; i < verdict->problem_count; i++) {
        const struct verdict_problem *problem = &verdict->problems[i];
        bool silence = strcmp(problem->code, "silent") == 0;
        int its = problem->disables ? (silence ? 3 : 4) : problem->notes ? 1 : 2;
        if (its > rank) first = problem;
        if (its > rank) rank = its;
    }
    return first;
}

static void judge_text(struct verdict *verdict)
{
    struct buffer text = {0};
    buffer_append_format(&text, "%s: ", health_name(verdict->health));
    if (verdict->health == HEALTH_UNAVAILABLE && verdict->leader[0] != 0) {
        buffer_append_text(&text, "the nodes disagree");
    } else if (verdict->health == HEALTH_UNAVAILABLE) {
        buffer_append_text(&text, "no leader");
        if (verdict->leaderless_ms > 0)
            buffer_append_format(&text, " since %.1f s", (double)verdict->leaderless_ms / 1000);
    } else if (!verdict->leads) {
        buffer_append_format(&text, "as far as %s can tell; %s leads and knows more", verdict->id, verdict->leader);
    } else {
        buffer_append_format(&text, "%u of %u voters, ", verdict->voters_good, verdict->voters);
        if (verdict->survives > 0)
            buffer_append_format(&text, "survives the loss of %u", verdict->survives);
        else
            buffer_append_format(&text, "no %sfailure can be survived",
                                 verdict->voters_good < verdict->voters ? "further " : "");
    }
    const struct verdict_problem *reason = first_reason(verdict);
    if (reason != NULL) buffer_append_format(&text, ": %s%s%s", reason->id, reason->id[0] ? " " : "", reason->text);
    if (verdict->problem_count > 1) buffer_append_format(&text, " (and %zu more)", verdict->problem_count - 1);
    if (reason == NULL && verdict->leads && verdict->survives == 0)
        buffer_append_text(&text, ": three voters survive the loss of one");
    snprintf(verdict->text, sizeof verdict->text, "%.*s", (int)text.size, (const char *)text.data);
    buffer_deinit(&text);
}

/* At most a minority of the voters may fail, less those that are not good already. */
void verdict_judge(struct verdict *verdict)
{
    verdict->voters = verdict->voters_good = 0;
    for (size_t i = 0; i < verdict->server_count; i++) {
        if (!verdict->servers[i].votes) continue;
        verdict->voters++;
        verdict->voters_good += verdict->servers[i].good;
    }
    unsigned majority = verdict->voters / 2 + 1;
    verdict->survives = verdict->voters_good > majority ? verdict->voters_good - majority : 0;
    bool whole = !verdict->leads || (verdict->voters_good == verdict->voters && verdict->survives > 0);
    bool reasons = false;
    for (size_t i = 0; i < verdict->problem_count; i++) reasons = reasons || !verdict->problems[i].notes;
    verdict->health = verdict->leader[0] == 0 ? HEALTH_UNAVAILABLE : whole && !reasons ? HEALTH_OK : HEALTH_DEGRADED;
    for (size_t i = 0; i < verdict->problem_count; i++) {
        const struct verdict_problem *problem = &verdict->problems[i];
        bool distrusted = strcmp(problem->code, "disputed") == 0 || strcmp(problem->code, "drifted") == 0;
        if (distrusted && strcmp(problem->id, verdict->leader) == 0) verdict->health = HEALTH_UNAVAILABLE;
    }
    judge_text(verdict);
}

/* ---- bytes ---- */

static void write_problem(const struct verdict_problem *problem, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_text(&map, "code", problem->code);
    mp_put_boolean(&map, "disables", problem->disables);
    mp_put_text(&map, "id", problem->id);
    mp_put_boolean(&map, "note", problem->notes);
    mp_put_text(&map, "text", problem->text);
}

static void write_server(const struct verdict_server *server, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_text(&map, "address", server->address);
    mp_put_boolean(&map, "good", server->good);
    mp_put_text(&map, "id", server->id);
    mp_put_boolean(&map, "votes", server->votes);
}

void verdict_write(const struct verdict *verdict, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_text(&map, "id", verdict->id);
    mp_put_text(&map, "leader", verdict->leader);
    mp_put_text(&map, "leader_address", verdict->leader_address);
    mp_put_u64(&map, "leaderless_ms", verdict->leaderless_ms);
    mp_put_boolean(&map, "leads", verdict->leads);
    mp_put_text(&map, "lua", verdict->lua);
    mp_write_array(mp_put(&map, "problems"), (uint32_t)verdict->problem_count);
    for (size_t i = 0; i < verdict->problem_count; i++) write_problem(&verdict->problems[i], out);
    mp_write_array(mp_put(&map, "servers"), (uint32_t)verdict->server_count);
    for (size_t i = 0; i < verdict->server_count; i++) write_server(&verdict->servers[i], out);
    mp_put_text(&map, "state", health_name(verdict->health));
    mp_put_known(&map, "survives", verdict->leads, verdict->survives); /* only the leader knows */
    mp_put_text(&map, "text", verdict->text);
    mp_put_text(&map, "version", verdict->version);
    mp_put_u64(&map, "voters", verdict->voters);
    mp_put_known(&map, "voters_good", verdict->leads, verdict->voters_good);
    mp_put_u64(&map, "wall_ms", verdict->wall_ms);
    mp_put_text(&map, "why", verdict->problem_count > 0 ? first_reason(verdict)->code : "");
}

static bool read_boolean(struct slice map, const char *key)
{
    struct slice value;
    return mp_map_get(map, key, &value) && value.data[0] == 0xc3;
}

static void read_text(struct slice map, const char *key, char *out, size_t size)
{
    struct slice text;
    if (mp_get_string(map, key, &text) && text.size < size) memcpy(out, text.data, text.size);
}

static uint64_t read_number(struct slice map, const char *key)
{
    uint64_t number;
    return mp_get_u64(map, key, &number) ? number : 0;
}

static uint32_t list_of(struct slice map, const char *key, struct mp_reader *reader)
{
    struct slice value;
    uint32_t count = 0;
    if (!mp_map_get(map, key, &value)) return 0;
    *reader = mp_reader_of(value);
    return mp_read_array(reader, &count) ? count : 0;
}

bool verdict_read(struct slice value, struct verdict *verdict)
{
    struct mp_reader reader;
    struct slice item;
    *verdict = (struct verdict){.leads = read_boolean(value, "leads")};
    read_text(value, "id", verdict->id, sizeof verdict->id);
    read_text(value, "leader", verdict->leader, sizeof verdict->leader);
    read_text(value, "leader_address", verdict->leader_address, sizeof verdict->leader_address);
    read_text(value, "lua", verdict->lua, sizeof verdict->lua);
    read_text(value, "version", verdict->version, sizeof verdict->version);
    verdict->leaderless_ms = read_number(value, "leaderless_ms");
    verdict->wall_ms = read_number(value, "wall_ms");
    uint32_t count = list_of(value, "servers", &reader);
    for (; count > 0 && verdict->server_count < VERDICT_SERVERS_MAX && mp_skip(&reader, &item); count--) {
        struct verdict_server *server = &verdict->servers[verdict->server_count++];
        read_text(item, "id", server->id, sizeof server->id);
        read_text(item, "address", server->address, sizeof server->address);
        server->good = read_boolean(item, "good");
        server->votes = read_boolean(item, "votes");
    }
    count = list_of(value, "problems", &reader);
    for (; count > 0 && verdict->problem_count < VERDICT_PROBLEMS_MAX && mp_skip(&reader, &item); count--) {
        struct verdict_problem *problem = &verdict->problems[verdict->problem_count++];
        read_text(item, "code", problem->code, sizeof problem->code);
        read_text(item, "id", problem->id, sizeof problem->id);
        read_text(item, "text", problem->text, sizeof problem->text);
        problem->disables = read_boolean(item, "disables");
        problem->notes = read_boolean(item, "note");
    }
    return verdict->id[0] != 0;
}
