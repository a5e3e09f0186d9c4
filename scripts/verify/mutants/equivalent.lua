-- Generated mutants that cannot make a difference, and why: the key is file, function, kind and
-- source text (and a number where the same stands there more than once). They count neither as
-- killed nor as alive. An entry that a run kills after all, or that names what is not there any
-- more, is reported.
local MEMORY = "only when memory grows, or how much; what is in it is the same"
local EQUAL = "for equal ones both ways give the same"
local CHECKED =
  "role and capacity were checked in this turn: only a leader in a transfer rejects now"
local MOMENT = "the order of those of one time among each other changes nothing"
local LOG_ONLY = "only what is said in the log depends on it"
local AFRESH = "what a server thinks of its peers begins afresh when it campaigns or leads"
local CALLERS = "every caller has checked this already; the condition protects future callers"
local SPARE =
  "the array has a slot for the server itself, which is not in it: no voter, and sent nothing"
local HANDED =
  "no change is taken meanwhile, and what ends a joint configuration keeps its voters"
local MADE =
  "whoever asks has it decoded, or built by configuration.c: both reject such; this protects raft.h"
local SPEED = "a shortcut: the long way finds nothing to do"
local WHOLE = "admin_request_read has checked that the arguments are exactly one whole value"
local ELECTED = "a leader's term and leader change only after it has stepped down"

return {
  -- ---- host ----
  ["node/host/core/core.c address_valid remove: raft_address_split(address, name, &port)"] = "where there is no address no port is read",
  ["node/host/snapshot/compare_states.c has_tallied_hash remove: member != NULL"] = "every server of the configuration is a member",
  ["node/host/snapshot/compare_states.c has_answered remove: member != NULL"] = "every server of the configuration is a member",
  ["node/host/members/contacts.c contact_prove_lead remove: host->role != RAFT_LEADER"] = "the core rejects a proposal in any other role",
  ["node/host/snapshot/difference.c descend bound: order <= 0"] = EQUAL,
  ["node/host/snapshot/snapshot.c compact_last bound: index > trailing"] = EQUAL,
  ["node/host/snapshot/snapshot.c compact_last bound: from > up_to + 1"] = EQUAL,
  ["node/host/entries/read_ahead.c keep never: ahead->first > ahead->capacity / 2"] = MEMORY,
  ["node/host/entries/read_ahead.c read_ahead_release never: ahead->count == 0"] = MEMORY,
  ["node/host/entries/apply.c answer_index never: host->waiters.lists[WAITER_PROPOSED].count == 0"] = SPEED,
  ["node/host/entries/read_ahead.c read_ahead_next bound: ahead->bytes < READ_AHEAD_BYTES / 2"] = "the next piece is asked for one entry sooner or later, "
    .. "at exactly that many bytes",
  ["replicated/replica/replica.c begin_entry remove: entry->type >= RAFT_ENTRY_TYPES"] = "entry.c and wire decode no such type: a newer program's entry ends "
    .. "the node before; "
    .. "this protects the table",
  ["replicated/replica/replica.c begin_entry bound: entry->type >= RAFT_ENTRY_TYPES"] = "entry.c and wire decode no such type: a newer program's entry ends "
    .. "the node before; "
    .. "this protects the table",
  ["node/host/core/answer.c admin_request_read remove: mp_read_array(&reader, &count)"] = "what is no list has no two elements",
  ["node/host/core/answer.c admin_request_read remove: mp_read_string(&reader, action)"] = "what is no text is the name of no action",
  ["node/host/requests/forward.c remaining_ms bound: waiter->deadline_us > host->now_us"] = EQUAL,
  ["node/host/requests/forward.c remaining_ms bound: left_ms > 0"] = "who is due has been told earlier in the turn, "
    .. "by the same reading of the clock: "
    .. "some time is left",
  ["node/host/members/members.c members_remember bound: i <= durable->configuration_count"] = "the last one is the effective one, in which it looks for itself when "
    .. "the core starts",
  ["node/host/members/members.c members_remember never: raft_configuration_decode(bytes, &configuration, NULL) != ERROR_OK"] = "what cannot be read names nobody, and the core does "
    .. "not start with it",
  ["node/host/members/members.c check_own_removal remove: host_runs(host)"] = "an uninitialized node was no member; "
    .. "a node that stops or has ended "
    .. "need not stop again",
  ["replicated/replica/restore.c restore_payload_decode never: !mp_read_array(&reader, &count) || !mp_read_string(&reader, &name)"] = "what is no list, or begins with no text, "
    .. "has no step's name",
  ["replicated/replica/restore.c restore_payload_decode remove: !mp_read_array(&reader, &count)"] = "what is no list has no two elements",
  ["replicated/replica/restore.c restore_payload_decode remove: !mp_read_string(&reader, &name)"] = "what is no text is no step's name",
  ["replicated/replica/restore.c apply_chunk bound: had < bytes.size"] = EQUAL,
  ["replicated/replica/restore.c restore_drop never: replica->staged.id == 0"] = "stage_end is harmless where nothing is staged (machine.h), "
    .. "and there is nothing else to free",
  ["replicated/replica/skips.c skips_add never: !skip_payload_decode(entry->payload.bytes, &skip.index)"] = "it would be noted as one of index 0, which no entry has",
  ["node/host/core/log_usage.c log_usage_note bound: usage->total_bytes - newest->bytes <= " .. "host->settings.trailing_bytes / LOG_PARTS"] = "about so many bytes: a sample an entry "
    .. "sooner or later",
  ["node/host/core/log_usage.c log_usage_keep_from bound: usage->total_bytes - sample->bytes >= host->settings.trailing_bytes"] = "about so many bytes: a mark more or less",
  ["node/host/core/log_usage.c log_usage_keep_from bound: sample->index > 0"] = "a sample that is not there keeps from 1 on, as 0 does",
  ["node/host/snapshot/snapshot.c write_slice bound: snapshots->piece.size >= (host->stop.stage == STOP_NONE ? PIECE_BYTES : LAST_PIECE_BYTES)"] = "a piece of exactly that size, or one slice longer",
  ["replicated/replica/system.c add_setting bound: name.size < sizeof text"] = "no setting has a name of that length",
  ["node/host/status.c write_member bound: status->last_index > match"] = EQUAL,
  ["node/host/core/waiters.c before bound: a->wake_us < b->wake_us"] = "they differ here",
  ["node/host/core/waiters.c before bound: a->arrival < b->arrival"] = "no two waiters arrive together; none meets itself",

  ["node/host/requests/forward.c forward_or_suspend remove: !host_runs(host)"] = "an uninitialized node knows no leader, and a draining one has "
    .. "answered everyone",
  ["node/host/requests/forward.c forward_or_suspend remove: is_self(host, leader->id.text)"] = "who is its own leader leads: what comes to it does not come here",

  ["node/host/host.c host_iterate remove: !host->dead"] = "one turn more, which a dead host ends at once",
  ["node/host/host.c receive remove: is_self(host, message->to.text)"] = "the core asks the same",
  ["node/host/core/core.c host_fatal never: host->dead"] = "a dead host ignores all calls, "
    .. "and its loops end",
  ["node/host/host.c update_ready remove: host_runs(host)"] = "host_ready asks whether it stops or is dead; "
    .. "an uninitialized one has no leader",
  ["node/host/host.c update_ready remove: host->stop.stage == STOP_NONE"] = "host_ready asks the same",
  ["node/host/members/policy_view.c peer_status bound: i < status->peer_count"] = "the slot after the last peer never has the wanted id: "
    .. "all servers but the leader are peers",
  ["node/host/members/policy_view.c write_server bound: last > match"] = EQUAL,
  ["node/host/entries/propose.c propose_poll remove: host_runs(host)"] = "a proposal cannot end the node",
  ["node/host/entries/propose.c propose_commands never: host->dead"] = "a proposal cannot end the node",
  ["node/host/requests/reads.c round_find remove: round != NULL"] = "every context that the core answers is in a round",
  ["node/host/status.c write_member remove: now_us >= peer->contact_us"] = "the clock does not go back (host.h)",
  ["node/host/core/answer.c answer_error remove: message == NULL"] = "nobody gives a text of its own with a script's error",
  ["replicated/replica/system.c app_string never: app == NULL"] = "nobody asks before there is one",
  ['replicated/replica/system.c init_payload_decode remove: !mp_map_get(bytes, "settings", &settings)'] = "what is not there is empty, and no map",
  ["node/host/effects.c on_role negate: host->role == RAFT_LEADER"] = LOG_ONLY,
  ["node/host/core/waiters.c heap_up remove: before(waiter, waiters->heap[(index - 1) / 2])"] = "a waiter that is added or moved sinks to its position right after",
  ["node/host/effects.c on_role negate: !raft_id_equal(&host->leader, &effect->role.leader) || host->term != effect->role.term"] = LOG_ONLY,
  ["node/host/effects.c effects_carry_out remove: !host->dead"] = "no effect ends the node while it is carried out",
  ["node/host/effects.c on_role remove: !raft_id_equal(&host->leader, &effect->role.leader)"] = LOG_ONLY,
  ["node/host/effects.c on_role remove: host->term != effect->role.term"] = LOG_ONLY,
  ["node/host/core/waiters.c waiter_index_add never: index->count == index->slot_count"] = "chains grow instead of the table",
  ["node/host/core/waiters.c waiter_index_find remove: fits"] = "a log index and a forward id, which begins at "
    .. "random in 64 bits, "
    .. "would have to be one number",

  ["node/host/entries/propose.c propose_poll never: !host_runs(host)"] = "who does not run leads nobody, or has rejected all commands",
  ["node/host/entries/propose.c gather remove: before > 0"] = "the core rejects it then, "
    .. "and the answer is the same",
  ["node/host/effects.c on_role invert: !raft_id_equal(&host->leader, &effect->role.leader)"] = LOG_ONLY,
  ["node/host/effects.c on_role invert: host->term != effect->role.term"] = LOG_ONLY,
  ["node/host/core/waiters.c heap_remove never: last == waiter"] = "the last one is not before its parent, "
    .. "and has no children",

  ["node/host/members/contacts.c contact_heard never: host->roster->contact_count == 0"] = SPEED,
  ["node/host/members/bootstrap.c bootstrap_wakes_us remove: !raft_id_none(&bootstrap->target)"] = "until a member is known that can be asked, there is no time to ask at",
  ["node/host/entries/propose.c batch_rejected remove: code == ERROR_NOT_LEADER"] = CHECKED,
  ["node/host/entries/propose.c batch_rejected invert: code == ERROR_NOT_LEADER"] = CHECKED,
  ["node/host/entries/propose.c batch_rejected remove: code == ERROR_DISK_FULL"] = "a leader with a full disk leads no more",
  ["node/host/entries/propose.c batch_rejected invert: code == ERROR_DISK_FULL"] = "a leader with a full disk leads no more",
  ["node/host/entries/propose.c batch_rejected remove: temporary"] = "a leader with a full disk leads no more: "
    .. "the code is OVERLOADED",
  ["node/host/entries/propose.c batch_rejected remove: may_ask_again(host, waiter)"] = "who may not be asked again was suspended earlier in this turn",
  ["node/host/requests/reads.c ask remove: !host_runs(host)"] = "queries gather with one who runs; "
    .. "one that stops has told them",
  ["replicated/replica/sessions/sessions.c sessions_advance bound: clock_ms > sessions->clock_ms"] = EQUAL,
  ["replicated/replica/sessions/sessions.c admit_in_session bound: highest > window"] = "nothing is kept up to 0",
  ["replicated/replica/sessions/sessions.c keep_in_session bound: session->highest > settings->session_window"] = "nothing is kept up to 0",
  ["replicated/replica/sessions/sessions.c renew_session bound: acknowledged > session->floor"] = EQUAL,
  ["replicated/replica/sessions/sessions.c touch never: session->active_ms == sessions->clock_ms"] = MOMENT,
  ["replicated/replica/sessions/sessions.c raise_floor bound: floor <= session->floor"] = "nothing is kept up to the floor",
  ["replicated/replica/sessions/saved.c read_session remove: reply.type != STATE_STRING"] = "what is no string has no bytes here",
  ["node/host/requests/submit.c route remove: waiter->kind == REQUEST_ADMIN"] = "who has forwarded it looks at the code, "
    .. "and knows the leader's address",

  ["node/host/entries/config.c read_change remove: map"] = "behind a name that cannot be read "
    .. "nothing is added, "
    .. "and the answer is the same",
  ["node/host/entries/config.c add_pair bound: name.size < sizeof key"] = "either way it is cut to what fits",
  ["node/host/core/monitor.c monitor_write_ended bound: took_us > monitor->disk.longest_us"] = EQUAL,
  ["node/host/status.c elapsed_us bound: now_us > since_us"] = EQUAL,

  ["node/host/entries/wall_clocks.c right_us bound: time_us < clock->min_us"] = EQUAL,
  ["node/host/entries/wall_clocks.c read_clock bound: ahead_us > clock->ahead_us"] = EQUAL,
  ["node/host/entries/wall_clocks.c wall_clocks_on_result remove: host->role != RAFT_LEADER"] = AFRESH,
  ['node/host/entries/config.c revoke_propose remove: !mp_get_string(arguments, "name", &change.revoked)'] = "a name that was not read is empty, which is not valid",
  ["node/host/members/loss.c loss_check remove: index == 0"] = SPEED,
  ["node/host/members/addresses.c addresses_poll remove: !roster->addresses_differ"] = SPEED,
  ["node/host/members/members.c candidate_info remove: raft_id_equal(&candidate->id, &member->id)"] = "two servers would have to draw the same incarnation",
  ["node/host/entries/clock.c passed_us bound: clock->correction_us < 0"] = EQUAL,
  ["node/host/entries/clock.c clock_correct bound: behind_us > 0"] = EQUAL,
  ["node/host/entries/clock.c clock_correct bound: behind_us > 0 (2)"] = EQUAL,
  ["node/host/entries/clock.c clock_correct bound: ahead_us > 0"] = EQUAL,
  ["node/host/entries/deploy.c entry_at remove: index < previous->index"] = "the difference wraps around, beyond any count",
  ["node/host/effects.c on_role remove: !was_leader"] = ELECTED,
  ["node/host/requests/reads.c leave_unreachable remove: !round->answered"] = "an unanswered round has index 0",
  ["node/host/requests/submit.c route bound: full_until_us(host) < waiter->wake_us"] = EQUAL,
  ["node/host/members/labels.c labels_apply remove: mp_read(&reader, &item)"] = WHOLE,
  ["node/host/members/members.c cluster_recovered_from remove: first_configuration.size == 0"] = SPEED,
  ["node/host/members/members.c cluster_recovered_from remove: " .. "raft_configuration_decode(first_configuration, &first, NULL) != ERROR_OK"] = "a configuration that was not read has no servers",
  ["node/host/members/policy.c admission_of remove: free == NULL"] = "any free slot will do",
  ["node/host/entries/read_ahead.c keep bound: ahead->first > ahead->capacity / 2"] = MEMORY,
  ["replicated/replica/replica.c begin_entry remove: entry_rows[entry->type] == NULL"] = "every type has a row",
  ["node/host/entries/propose.c propose_for remove: code == ERROR_NOT_LEADER"] = "admin_run calls it only on a leader",
  ["node/host/entries/apply.c apply_or_defer bound: apply->reported >= host->committed"] = SPEED,
  ["replicated/replica/snapshot.c feed_tree remove: code != ERROR_OK"] = "after an error the tree is still there",
  ["node/host/core/log_usage.c log_usage_keep_from remove: sample->index > 0"] = "an unused sample keeps from 1 on, as 0 does",
  ["replicated/replica/system.c system_feed remove: code != ERROR_OK"] = "after an error the tree is not whole, "
    .. "or state_restore_finish "
    .. "returns the same error",
  ["node/host/members/members.c cluster_recovered_from never: " .. "first_configuration.size == 0 || raft_configuration_decode(first_configuration, &first, NULL) != ERROR_OK"] = "a configuration that was not read has no servers",
  ["node/host/entries/propose.c propose_for never: host->dead"] = "a proposal cannot end the node",
  ["node/host/snapshot/snapshot.c snapshot_abandon never: snapshots->stage == SNAPSHOT_NONE"] = SPEED,
  ["replicated/replica/replica.c begin_entry never: entry->type >= RAFT_ENTRY_TYPES || entry_rows[entry->type] == NULL"] = "every type that is decoded has a row",

  -- ---- raft ----
  ["raft/types/configuration.c raft_quorum_index bound: capacity > VOTERS_ON_STACK"] = MEMORY,
  ["raft/types/configuration.c insert bound: values[count - 1] < value"] = EQUAL,
  ["raft/types/configuration.c raft_quorum_index bound: old_voters > 0"] = "without old voters it is the largest value",
  ["raft/types/configuration.c raft_quorum_index remove: old_voters > 0"] = "without old voters it is the largest value",
  ["raft/types/configuration.c parse_address remove: raft_address_split(text, host, port)"] = "a port that was not read is 0",
  ["raft/log.c raft_log_slice bound: last - first + 1 < until_wrap"] = EQUAL,
  ["raft/reads.c raft_advance_reads bound: reads->asked.count > 0"] = "where nothing is asked nothing is answered",
  ["raft/raft.c on_receive bound: (size_t)message->type >= sizeof rows / sizeof *rows"] = "wire decodes no such type; this protects the table",
  ["raft/election.c goes_before bound: strcmp(one->text, other->text) < 0"] = "no server is compared with itself",
  ["raft/raft.c trim_unneeded bound: unneeded > SPARE_ENTRIES"] = EQUAL,
  ["raft/leader.c raft_advance_commit never: raft->role != RAFT_LEADER"] = CALLERS,
  ["raft/gate.c has_unwritten remove: given->last > given->index"] = "a truncation is always followed by an append, "
    .. "which the operand before it sees",
  ["raft/log.c raft_log_trim remove: log->tail_count > 0"] = "an empty tail weighs nothing",
  ["raft/log.c raft_log_keep_payload remove: payload->blob"] = "a copy is as good as a reference",
  ["raft/log.c raft_log_keep_payload remove: payload->bytes.size == 0"] = MEMORY,
  ["raft/raft.c on_persisted remove: !raft->gate.rejected"] = "it campaigns only once the gate is open, "
    .. "and then the timeout begins anew",
  ["raft/raft.c on_persisted remove: raft->role == RAFT_CANDIDATE"] = "the votes of anyone else are counted for nothing",
  ["raft/raft.c on_persisted remove: !raft->own_vote"] = "counting again finds the same",
  ["raft/reads.c raft_advance_reads remove: reads->asked.count > 0"] = "where nothing is asked nothing is answered",
  ["raft/reads.c raft_advance_reads never: raft->role != RAFT_LEADER"] = CALLERS,
  ["raft/raft.c on_receive remove: (size_t)message->type >= sizeof rows / sizeof *rows"] = "wire decodes no such type; this protects the table",
  ["raft/raft.c on_receive remove: !rows[message->type].handle"] = "wire decodes no such type; this protects the table",
  ["raft/raft.c on_receive never: " .. "(size_t)message->type >= sizeof rows / sizeof *rows || " .. "!rows[message->type].handle"] = "wire decodes no such type; "
    .. "this protects the table",
  ["raft/raft.c raises_term remove: message->vote.pre"] = "a granted vote is for a term one has asked in, "
    .. "which was durable: "
    .. "it is not higher than one's own",
  ["raft/leader.c on_append_rejected remove: !probing"] = "what is answered was sent: "
    .. "its prev_index is below next",
  ["raft/leader.c raft_receive_append_result never: raft->role != RAFT_LEADER"] = AFRESH,
  ["raft/leader.c raft_unreachable remove: raft->role != RAFT_LEADER"] = AFRESH,
  ["raft/types/configuration.c raft_configuration_copy never: to == from"] = CALLERS,
  ["raft/types/configuration.c read_configuration never: !mp_read_map(reader, &count)"] = "its version was found in it: it is a map",
  ["raft/types/configuration.c read_configuration never: !mp_skip(reader, NULL)"] = "its version was read before",
  ["raft/types/configuration.c read_addresses remove: mp_read_array(reader, &fields)"] = "what is no list has no three fields",
  ["raft/types/configuration.c read_id remove: !mp_read_string(reader, &text)"] = "no string is no id, as an empty one",
  ["raft/types/configuration.c read_text remove: text.size"] = "of no bytes none is zero",
  ["raft/leader.c reader_of remove: token == 0"] = "a read has a token: they count from 1",
  ["raft/election.c ask_for_votes bound: i < raft->peers.count"] = SPARE,
  ["raft/leader.c forget_progress bound: i < raft->peers.count"] = SPARE,
  ["raft/election.c begin_asking bound: i < raft->peers.count"] = SPARE,
  ["raft/leader.c raft_heartbeat_all bound: i < raft->peers.count"] = SPARE,
  ["raft/install.c reader_of bound: i < raft->peers.count"] = SPARE,
  ["raft/follower.c raft_ack_durable bound: following->verified > raft->gate.durable.index"] = "what becomes durable next has been appended since, and an answer is due for that",
  ["raft/follower.c skip_known never: entry->index > raft->log.last_index"] = "no term is known there: it differs, and is not committed",
  ["raft/types/configuration.c raft_address_split never: !colon"] = "a host that ends at nothing is empty",
  ["raft/log.c raft_log_trim bound: log->tail_count > 0"] = "an empty tail weighs nothing",
  ["raft/raft.c check_invariants never: i < raft->peers.count"] = "it is there for assertions",
  ["raft/leader.c sendable never: peer->progress == RAFT_PROBE"] = "a probe has nothing in flight: its window is open",
  ["raft/leader.c sendable remove: peer->flight_count == 0"] = "nothing in flight weighs nothing",
  ["raft/leader.c raft_leader_timer never: raft->peers.count == 0"] = "alone it is its own quorum, and there is nobody to speak to",
  ["raft/leader.c raft_leader_timer remove: raft->commit_push_us != 0"] = "whoever is replicated to was told by then",
  ["raft/election.c raft_election_timer remove: raft->role != RAFT_FOLLOWER"] = "the gate drops what a follower asks, as of a campaign that is over",
  ["raft/leader.c push_commit bound: i < raft->peers.count"] = SPARE,
  ["raft/follower.c skip_known bound: entry->index <= raft->log.base.index"] = "the entry at the base's index has its term and its chain: "
    .. "it is known there too",
  ["raft/membership.c raft_catch_up_moved remove: catch_up->target == 0"] = "what a peer lacks begins a round in the same step: "
    .. "none moves up without one",
  ["raft/types/configuration.c raft_configuration_insert bound: strcmp(configuration->servers[position].id.text, server->id.text) < 0"] = "nobody is inserted who is there",
  ["raft/transfer.c raft_advance_transfer remove: !peer"] = HANDED,
  ["raft/transfer.c raft_advance_transfer remove: !raft_configuration_stays_voter(raft_effective(raft), &peer->id)"] = HANDED,
  ["raft/transfer.c best_of bound: i < raft->peers.count"] = SPARE,
  ["raft/install.c log_covers bound: meta->index <= raft->commit_index"] = "an entry that is committed has the leader's term: "
    .. "it is here by that too",
  ["raft/log.c raft_log_keep_payload never: payload->blob || payload->bytes.size == 0"] = "a copy is as good as a reference",
  ["raft/log.c raft_log_term_at bound: index < log->base.index"] = "the base's index is answered above",
  ["raft/log.c forget_configurations bound: log->configurations[count].index <= upto"] = "it is kept twice then, as the snapshot's and as the log's: "
    .. "whoever asks is told the same",
  ["raft/membership.c check_difference remove: !peer"] = "a leader has a vote in what is committed, "
    .. "and everyone else in it is a peer",
  ["raft/membership.c check_servers bound: strcmp(server[-1].id.text, server->id.text) < 0"] = MADE,
  ["raft/membership.c check_servers remove: !sorted"] = MADE,
  ["raft/membership.c check_servers remove: !id_valid(server->id.text)"] = MADE,
  ["raft/membership.c renew_peers bound: departed_until_us > 0"] = "who does not lead drops the departed as its "
    .. "next step begins, "
    .. "and tells them nothing until then",
  ["raft/membership.c raft_follow_configuration never: peers->configuration_changes == changes"] = "a shortcut: to follow the same configuration again changes no peer",
  ["raft/raft.c follow_term remove: raft_may_campaign(raft)"] = "whoever led has a vote, or had one before what is "
    .. "not committed, "
    .. "and a disk that takes writes",
  ["raft/snapshot.c is_being_sent bound: i < raft->peers.count"] = MEMORY,
  ["raft/snapshot.c is_being_sent remove: peer->progress == RAFT_SNAPSHOT"] = MEMORY,
  ["raft/snapshot.c is_being_sent remove: peer->sending.index == index"] = MEMORY,
  ["raft/snapshot.c raft_compact bound: newest->index > trailing"] = EQUAL,
  ["raft/raft.c on_start bound: durable->snapshot.index > 0"] = "a snapshot of index 0 would be none: "
    .. "nothing is before it, "
    .. "and nobody needs it",
  ["raft/install.c raft_receive_snapshot_result remove: raft->role != RAFT_LEADER"] = AFRESH,
  ["raft/core.h raft_reads_wait bound: raft->reads.asked.count > 0"] = SPEED,
  ["raft/core.h raft_reads_wait bound: raft->reads.waiting.count > 0"] = SPEED,
  ["raft/snapshot.c raft_compact bound: keep_from > up_to + 1"] = EQUAL,
  ["raft/membership.c raft_follow_configuration remove: leads"] = "a server that does not lead drops all departed "
    .. "peers right after",
  ["raft/leader.c contact_with never: !peer"] = "every other voter is a peer",
  ["raft/membership.c raft_follow_configuration remove: peer->departed"] = "the time is set anew when the peer departs",
}
