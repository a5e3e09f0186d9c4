/*
 * ctx.publish: messages that a command sends to the machine's subscriber (fsm_subscribe).
 *
 * Messages are not part of the state. They are collected while the command runs, passed on when it
 * commits, and dropped when it fails. The subscriber runs on the event loop, so the messages of a
 * command in the background wait until that command has ended.
 */
#include "script/fsm/core/transaction.h"

#include "base/memory.h"

int fsm_publish(lua_State *L)
{
    struct fsm *fsm = fsm_of(L);
    struct slice channel = sandbox_check_text(L, 1), message = sandbox_check_text(L, 2);
    if (fsm->mode != FSM_COMMAND || fsm_is_deploying(fsm))
        return sandbox_raise(L, "only a command can publish");
    budget_charge_bytes(L, channel.size + message.size);
    mp_write_string(&fsm->publisher->pending, channel);
    mp_write_string(&fsm->publisher->pending, message);
    return 0;
}

void fsm_subscribe(struct fsm *fsm, const struct fsm_subscriber *subscriber)
{
    fsm->publisher->subscriber = subscriber;
}

void fsm_send_published(struct fsm *fsm, struct buffer *messages)
{
    struct mp_reader reader = mp_reader_of(buffer_slice(messages));
    struct slice channel, message;
    while (fsm->publisher->subscriber && mp_read_string(&reader, &channel) &&
           mp_read_string(&reader, &message))
        fsm->publisher->subscriber->message(fsm->publisher->subscriber->context, channel, message);
    buffer_deinit(messages);
}

void fsm_end_published(struct fsm *fsm, bool committed)
{
    if (committed && fsm_in_background(fsm))
        buffer_append_slice(&fsm->publisher->unsent, buffer_slice(&fsm->publisher->pending));
    else if (committed)
        fsm_send_published(fsm, &fsm->publisher->pending);
    buffer_deinit(&fsm->publisher->pending);
}

void publisher_free(struct fsm_publisher *publisher)
{
    buffer_deinit(&publisher->pending);
    buffer_deinit(&publisher->unsent);
    memory_free(publisher);
}
