/* Health reports: see health_report.h. Their bytes are a map with sorted keys, like all answers. */
#include "host/requests/health_report.h"

#include "base/msgpack/mp.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

static const char *health_name(enum health health)
{
    static const char *const names[] = {
        [HEALTH_OK] = "healthy",
        [HEALTH_DEGRADED] = "degraded",
        [HEALTH_UNAVAILABLE] = "unavailable",
    };
    return names[health];
}

struct health_server *health_report_server(struct health_report *report, const char *id)
{
    for (size_t i = 0; i < report->server_count; i++) {
        if (strcmp(report->servers[i].id, id) == 0) return &report->servers[i];
    }
    return NULL;
}

void health_report_add(struct health_report *report, const char *code, const char *id,
                       bool disables, bool notes, const char *format, ...)
{
    struct health_server *server = health_report_server(report, id);
    if (server != NULL && disables) server->good = false;
    if (report->problem_count == HEALTH_PROBLEMS_MAX) return;
    struct health_problem *problem = &report->problems[report->problem_count++];
    *problem = (struct health_problem){.disables = disables, .notes = notes};
    snprintf(problem->code, sizeof problem->code, "%s", code);
    snprintf(problem->id, sizeof problem->id, "%s", id);
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(problem->text, sizeof problem->text, format, arguments);
    va_end(arguments);
}

/* ---- evaluating ---- */

/* Returns the most important problem. Reasons why a server does not count come first, then silence,
 * then other problems, then notes. */
static const struct health_problem *first_reason(const struct health_report *report)
{
    const struct health_problem *first = NULL;
    int rank = 0;
    for (size_t i = 0; i < report->problem_count; i++) {
        const struct health_problem *problem = &report->problems[i];
        bool silence = strcmp(problem->code, "silent") == 0;
        int its = problem->disables ? (silence ? 3 : 4) : problem->notes ? 1 : 2;
        if (its <= rank) continue;
        first = problem;
        rank = its;
    }
    return first;
}

static bool leader_has(const struct health_report *report, const char *code)
{
    for (size_t i = 0; i < report->problem_count; i++) {
        const struct health_problem *problem = &report->problems[i];
        if (strcmp(problem->code, code) == 0 && strcmp(problem->id, report->leader) == 0)
            return true;
    }
    return false;
}

static void write_summary(struct health_report *report, bool inconsistent)
{
    struct buffer text = {0};
    buffer_append_format(&text, "%s: ", health_name(report->health));
    if (report->health == HEALTH_UNAVAILABLE && report->leader[0] != 0) {
        buffer_append_text(&text, inconsistent ? "the nodes disagree"
                                               : "the leader cannot serve commands");
    } else if (report->health == HEALTH_UNAVAILABLE) {
        buffer_append_text(&text, "no leader");
        if (report->leaderless_ms > 0)
            buffer_append_format(&text, " for %.1f s", (double)report->leaderless_ms / 1000);
    } else if (!report->leads) {
        buffer_append_format(&text, "as far as %s can tell; %s leads and knows more", report->id,
                             report->leader);
    } else {
        buffer_append_format(&text, "%u of %u voters, ", report->voters_good, report->voters);
        if (report->survives > 0)
            buffer_append_format(&text, "survives the loss of %u", report->survives);
        else
            buffer_append_format(&text, "no %sfailure can be survived",
                                 report->voters_good < report->voters ? "further " : "");
    }
    const struct health_problem *reason = first_reason(report);
    if (reason != NULL)
        buffer_append_format(&text, ": %s%s%s", reason->id, reason->id[0] ? " " : "", reason->text);
    if (report->problem_count > 1)
        buffer_append_format(&text, " (and %zu more)", report->problem_count - 1);
    if (reason == NULL && report->leads && report->survives == 0)
        buffer_append_text(&text, ": that takes at least three voters");
    snprintf(report->text, sizeof report->text, "%.*s", (int)text.size, (const char *)text.data);
    buffer_deinit(&text);
}

/* At most a minority of the voters may fail, less those that are not good already. */
void health_report_evaluate(struct health_report *report)
{
    report->voters = report->voters_good = 0;
    for (size_t i = 0; i < report->server_count; i++) {
        if (!report->servers[i].votes) continue;
        report->voters++;
        report->voters_good += report->servers[i].good;
    }
    unsigned majority = report->voters / 2 + 1;
    report->survives = report->voters_good > majority ? report->voters_good - majority : 0;
    bool whole = !report->leads || (report->voters_good == report->voters && report->survives > 0);
    bool reasons = false;
    for (size_t i = 0; i < report->problem_count; i++)
        reasons = reasons || !report->problems[i].notes;
    bool inconsistent = leader_has(report, "disputed") || leader_has(report, "diverged");
    bool halted =
        leader_has(report, "apply_stopped") || (report->leads && report->voters_good == 0);
    report->health = whole && !reasons ? HEALTH_OK : HEALTH_DEGRADED;
    if (report->leader[0] == 0 || inconsistent || halted) report->health = HEALTH_UNAVAILABLE;
    write_summary(report, inconsistent);
}

/* ---- bytes ---- */

static void write_problem(const struct health_problem *problem, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_text(&map, "code", problem->code);
    mp_put_boolean(&map, "disables", problem->disables);
    mp_put_text(&map, "id", problem->id);
    mp_put_boolean(&map, "note", problem->notes);
    mp_put_text(&map, "text", problem->text);
}

static void write_server(const struct health_server *server, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_text(&map, "address", server->address);
    mp_put_boolean(&map, "good", server->good);
    mp_put_text(&map, "id", server->id);
    mp_put_boolean(&map, "votes", server->votes);
}

void health_report_write(const struct health_report *report, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_text(&map, "id", report->id);
    mp_put_u64(&map, "key_reach_ms", report->key_reach_ms);
    mp_put_u64(&map, "keys", report->keys);
    mp_put_text(&map, "leader", report->leader);
    mp_put_text(&map, "leader_address", report->leader_address);
    mp_put_u64(&map, "leaderless_ms", report->leaderless_ms);
    mp_put_boolean(&map, "leads", report->leads);
    mp_put_text(&map, "lua", report->lua);
    mp_write_array(mp_put(&map, "problems"), (uint32_t)report->problem_count);
    for (size_t i = 0; i < report->problem_count; i++)
        write_problem(&report->problems[i], out);
    mp_write_array(mp_put(&map, "servers"), (uint32_t)report->server_count);
    for (size_t i = 0; i < report->server_count; i++)
        write_server(&report->servers[i], out);
    mp_put_text(&map, "state", health_name(report->health));
    mp_put_optional(&map, "survives", report->leads, report->survives); /* only the leader knows */
    mp_put_text(&map, "text", report->text);
    mp_put_text(&map, "version", report->version);
    mp_put_u64(&map, "voters", report->voters);
    mp_put_optional(&map, "voters_good", report->leads, report->voters_good);
    mp_put_u64(&map, "wall_ms", report->wall_ms);
    mp_put_text(&map, "why", report->problem_count > 0 ? first_reason(report)->code : "");
}

bool health_report_read(struct slice value, struct health_report *report)
{
    struct mp_reader reader;
    struct slice item;
    *report = (struct health_report){.leads = mp_is_true(value, "leads")};
    mp_get_text(value, "id", report->id, sizeof report->id);
    mp_get_text(value, "leader", report->leader, sizeof report->leader);
    mp_get_text(value, "leader_address", report->leader_address, sizeof report->leader_address);
    mp_get_text(value, "lua", report->lua, sizeof report->lua);
    mp_get_text(value, "version", report->version, sizeof report->version);
    mp_get_u64(value, "key_reach_ms", &report->key_reach_ms);
    mp_get_u64(value, "keys", &report->keys);
    mp_get_u64(value, "leaderless_ms", &report->leaderless_ms);
    mp_get_u64(value, "wall_ms", &report->wall_ms);
    uint32_t count = mp_get_array(value, "servers", &reader);
    for (; count > 0 && report->server_count < HEALTH_SERVERS_MAX && mp_skip(&reader, &item);
         count--) {
        struct health_server *server = &report->servers[report->server_count++];
        mp_get_text(item, "id", server->id, sizeof server->id);
        mp_get_text(item, "address", server->address, sizeof server->address);
        server->good = mp_is_true(item, "good");
        server->votes = mp_is_true(item, "votes");
    }
    count = mp_get_array(value, "problems", &reader);
    for (; count > 0 && report->problem_count < HEALTH_PROBLEMS_MAX && mp_skip(&reader, &item);
         count--) {
        struct health_problem *problem = &report->problems[report->problem_count++];
        mp_get_text(item, "code", problem->code, sizeof problem->code);
        mp_get_text(item, "id", problem->id, sizeof problem->id);
        mp_get_text(item, "text", problem->text, sizeof problem->text);
        problem->disables = mp_is_true(item, "disables");
        problem->notes = mp_is_true(item, "note");
    }
    return report->id[0] != 0;
}
