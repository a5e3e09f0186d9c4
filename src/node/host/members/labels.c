/*
 * The labels that operators give to members. A node that joins brings the labels of its --label
 * along. A founder or a restarted node sends them to the leader in the note {"labels": map}, every
 * heartbeat, until the leader answers {"labelled": map} because they are committed. That happens
 * once for each process, so a later `member label` lasts until the node restarts.
 *
 * A member cannot leave or enter a drained zone, so such labels wait until the drain has ended.
 *
 * Names and values are compared as bytes, so they are stored without white space around them.
 * Releases up to 1.1.0 stored them as they were typed, and the leader trims those.
 */
#include "node/host/members/internal.h"

#include "base/text.h"

#include <stdio.h>
#include <string.h>

/* Returns false if the trimmed text is too long for a label. */
static bool trim(struct slice text, char out[LABEL_MAX + 1])
{
    return slice_to_text(text_trim(text), out, LABEL_MAX + 1);
}

enum error_code labels_apply(struct raft_configuration *wanted, const char *id, struct slice map,
                             struct error *error)
{
    const struct raft_id named = raft_id_of(id);
    const struct raft_server *server = raft_configuration_find(wanted, &named);
    uint32_t count = 0;
    struct mp_reader reader = mp_reader_of(map);
    bool valid = mp_read_map(&reader, &count);

    for (uint32_t i = 0; i < count; i++) {
        char name[LABEL_MAX + 1], value[LABEL_MAX + 1];
        struct slice key;
        struct mp_item item = {.type = MP_MAP};
        valid = mp_read_string(&reader, &key) && trim(key, name) && mp_read(&reader, &item) &&
                (item.type == MP_NIL || (item.type == MP_STRING && trim(item.string, value)));
        if (!valid) break;

        if (strncmp(name, HOST_OWN_LABELS, strlen(HOST_OWN_LABELS)) == 0)
            return error_set(error, ERROR_BAD_REQUEST,
                             "labels that begin with " HOST_OWN_LABELS
                             " are reserved for the program");

        const char *text = item.type == MP_NIL ? NULL : value;
        enum error_code code = ERROR_OK;
        if (server != NULL && strcmp(name, "zone") == 0)
            code = drains_check_zone(server, text, error);
        if (code == ERROR_OK) code = raft_configuration_set_label(wanted, id, name, text, error);
        if (code != ERROR_OK) return code;
    }

    if (valid) return ERROR_OK;
    return error_set(error, ERROR_BAD_REQUEST,
                     "`labels` is a map of names to texts, each shorter than 128 bytes");
}

/* On the leader, returns true if the member's labels are committed, and otherwise proposes them. */
static bool commit_labels(struct host *host, const char *id, struct slice map)
{
    if (!host_is_leader(host) || host->stop.stage != STOP_NONE || !admin_may_edit(host))
        return false;

    struct raft_configuration wanted = {0};
    raft_configuration_copy(&wanted, host->status.configuration);
    struct error error;
    const enum error_code code = labels_apply(&wanted, id, map, &error);

    struct member *member = member_find(host, id);
    if (member != NULL) {
        if (code == ERROR_CONFLICT && !member->labels_wait)
            host_log(host, LOG_LEVEL_WARN, "the labels from --label wait: %s", error.text);
        member->labels_wait = code == ERROR_CONFLICT;
    }

    const bool valid = code == ERROR_OK;
    const bool same = valid && raft_configuration_same(&wanted, host->status.configuration);
    if (valid && !same) admin_propose(host, &wanted);
    raft_configuration_deinit(&wanted);
    return same;
}

static void send_labels(struct host *host, const struct raft_id *to, const char *key,
                        struct slice map)
{
    struct mp_map note = scratch_map(host);
    mp_write_raw(mp_put(&note, key), map);
    note_send(host, to);
}

void labels_on_note(struct host *host, struct raft_id from, struct slice note)
{
    struct buffer *own = &host->bootstrap->labels;
    struct slice map;
    if (mp_map_get(note, "labels", &map)) {
        if (commit_labels(host, from.text, map)) send_labels(host, &from, "labelled", map);
    } else if (mp_map_get(note, "labelled", &map) && slice_equal(map, buffer_slice(own))) {
        buffer_clear(own);
    }
}

/* Replaces a stored label in `wanted` with its trimmed form, unless the server has that name
 * already. The mark of a drained zone follows the zone's name. */
static void trim_label(struct raft_configuration *wanted, const struct raft_server *server,
                       const struct raft_label *label)
{
    struct slice subject = slice_text(label->name);
    const char *prefix = slice_take_prefix(&subject, LABEL_DRAINED_ZONE) ? LABEL_DRAINED_ZONE : "";
    char trimmed[LABEL_MAX + 1], name[sizeof LABEL_DRAINED_ZONE + LABEL_MAX], value[LABEL_MAX + 1];
    if (!trim(subject, trimmed) || !trim(slice_text(label->value), value)) return;
    snprintf(name, sizeof name, "%s%s", prefix, trimmed);
    const bool is_renamed = strcmp(name, label->name) != 0;
    if (!is_renamed && strcmp(value, label->value) == 0) return;

    const char *id = server->id.text;
    const bool is_reserved = strncmp(trimmed, HOST_OWN_LABELS, strlen(HOST_OWN_LABELS)) == 0;
    raft_configuration_set_label(wanted, id, label->name, NULL, NULL);
    if (value[0] != 0 && !(is_renamed && (is_reserved || server_label(server, name) != NULL)))
        raft_configuration_set_label(wanted, id, name, value, NULL);
}

/* A drain does not delay this, because every member stays in the zone that its operator meant. */
static void trim_stored(struct host *host)
{
    if (!host_is_leader(host) || host->now_us < host->roster->trim_us) return;
    host->roster->trim_us = retry_at(host);
    if (host->stop.stage != STOP_NONE || !admin_may_edit(host)) return;

    const struct raft_configuration *stored = host->status.configuration;
    struct raft_configuration wanted = {0};
    raft_configuration_copy(&wanted, stored);
    for (size_t i = 0; i < stored->server_count; i++) {
        const struct raft_server *server = &stored->servers[i];
        for (size_t j = 0; j < server->label_count; j++)
            trim_label(&wanted, server, &server->labels[j]);
    }
    if (!raft_configuration_same(&wanted, stored) && admin_propose(host, &wanted) == ERROR_OK)
        host_log(host, LOG_LEVEL_INFO, "removes the white space around stored labels");
    raft_configuration_deinit(&wanted);
}

void labels_poll(struct host *host)
{
    trim_stored(host);

    struct buffer *own = &host->bootstrap->labels;
    if (own->size == 0 || !host_runs(host) || raft_id_none(&host->leader) ||
        host->now_us < host->roster->labels_us)
        return;
    host->roster->labels_us = retry_at(host);
    if (!is_self(host, host->leader.text))
        send_labels(host, &host->leader, "labels", buffer_slice(own));
    else if (commit_labels(host, host->identity.id, buffer_slice(own)))
        buffer_clear(own);
}
