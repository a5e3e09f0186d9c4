/*
 * `moonclave worker`: the process that runs one version of api.lua. The API VM's ports are messages
 * to the node (link.h), which are sent together at the end of an event loop iteration. Writes
 * may block, because the node always reads.
 *
 * A stall, a crash or a lack of memory ends the worker. Each of them stops a script at an arbitrary
 * point, so the data that its handlers share may be half changed, and no other handler may
 * continue.
 */
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/net/net.h"
#include "node/net/thread.h"
#include "node/worker/http_client.h"
#include "node/worker/link.h"
#include "node/worker/pool.h"
#include "node/script/api/api.h"

#include <fcntl.h>
#include <grp.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>

#define READ_BYTES (256 * 1024)
/* Messages for the node are collected for at most this long. */
#define GATHER_US 1000
#define BUCKETS   4093 /* of the hash table of sleepers */
#define SET_ON_PAGE(field, value) \
    atomic_store_explicit(&self.page->field, value, memory_order_relaxed)

void __lsan_do_leak_check(void) __attribute__((weak)); /* null without AddressSanitizer */

static struct {
    uv_loop_t loop;
    uv_poll_t socket, luv;
    uv_timer_t alarm; /* ends the loop's sleep */
    uv_prepare_t iteration_end;
    struct link_page *page;
    struct api *api;
    bool has_loaded;
    /* batch: messages that are being served; `in` may grow meanwhile */
    struct buffer in, batch, out, scratch;
    struct sleeper *sleepers[BUCKETS]; /* by request_id */
    /* The sleeps of 0 ms, oldest first. `idle` is active while there are any. */
    TAILQ_HEAD(, sleeper) ready;
    uv_idle_t idle;
    uint64_t round; /* counts the calls of wake_ready */
    LIST_HEAD(, computation) computations;
    uint64_t heartbeat, taken;
} self;

/* Ends the worker, and also the programs that handlers have started, which are in its process
 * group. */
static void die(int unused)
{
    (void)unused;
    kill(-getpid(), SIGKILL);
    _exit(EXIT_FAILURE);
}

static void note_progress(void)
{
    SET_ON_PAGE(heartbeat, ++self.heartbeat);
}

/* ---- the socket ---- */

static void flush(void)
{
    for (size_t done = 0; done < self.out.size;) {
        ssize_t size = send(LINK_SOCKET, self.out.data + done, self.out.size - done, MSG_NOSIGNAL);
        if (size < 0 && errno != EINTR) die(0);
        if (size > 0) done += (size_t)size;
    }
    buffer_clear(&self.out);
}

static void receive(int flags)
{
    buffer_reserve(&self.in, READ_BYTES);
    ssize_t size = recv(LINK_SOCKET, self.in.data + self.in.size, READ_BYTES, flags);
    if (size == 0 || (size < 0 && errno != EINTR && errno != EAGAIN)) die(0);
    if (size > 0) self.in.size += (size_t)size;
}

static void send_message(enum link_type type, uint64_t number, struct slice first,
                         struct slice second)
{
    link_write(&self.out, (struct link_head){type, 0, self.page->running, number}, first, second);
}

/* ---- the API VM's ports ---- */

static void submit(void *context, uint64_t request_id, const struct request *request)
{
    (void)context;
    buffer_clear(&self.scratch);
    link_write_submit(&self.scratch, request);
    send_message(LINK_SUBMIT, request_id, buffer_slice(&self.scratch), request->body);
}

static void relay(void *context, const struct request *request, const struct http_response *head)
{
    (void)context;
    buffer_clear(&self.scratch);
    link_write_response(&self.scratch, head);
    link_write_submit(&self.scratch, request);
    send_message(LINK_RELAY, 0, buffer_slice(&self.scratch), request->body);
}

static void write_stream(void *context, uint64_t request_id, const struct http_response *piece,
                         bool is_events)
{
    (void)context;
    buffer_clear(&self.scratch);
    buffer_append_byte(&self.scratch, is_events);
    link_write_response(&self.scratch, piece);
    send_message(LINK_WRITE, request_id, buffer_slice(&self.scratch), piece->body);
}

static void respond(void *context, uint64_t exchange, const struct http_response *response)
{
    (void)context;
    buffer_clear(&self.scratch);
    link_write_response(&self.scratch, response);
    link_write(&self.out, (struct link_head){LINK_RESPOND, 0, exchange, 0},
               buffer_slice(&self.scratch), response->body);
}

/* Blocks, so that cluster.status() also works where a script cannot wait. Other messages keep their
 * order. */
static void get_report(void *context, const char *what, struct buffer *out)
{
    (void)context;
    struct link_head head;
    struct slice body;
    send_message(LINK_GET, 0, slice_text(what), NOTHING);
    flush();
    for (;; receive(0)) {
        for (struct slice rest = buffer_slice(&self.in); link_next(&rest, &head, &body);) {
            if (head.type != LINK_GOT) continue;
            buffer_append_slice(out, body);
            self.in.size -= sizeof head + body.size;
            memmove(self.in.data + self.in.size - rest.size, rest.data, rest.size);
            SET_ON_PAGE(taken, ++self.taken);
            return;
        }
    }
}

static void log_fields(void *context, enum log_level level, const char *text, struct slice fields)
{
    (void)context;
    const bool has_api = self.api != NULL; /* false while api.stop() runs */
    bool is_limited = level >= LOG_LEVEL_WARN && has_api && api_runs_for_user(self.api);
    buffer_clear(&self.scratch);
    mp_write_string(&self.scratch, slice_of(text, strnlen(text, LOG_TEXT_MAX)));
    mp_write_string(&self.scratch, slice_text(has_api ? api_request_id(self.api) : ""));
    send_message(is_limited ? LINK_ALERT : LINK_LOG, level, buffer_slice(&self.scratch), fields);
    flush(); /* the line may be the last before a crash */
}

static void send_app_error(void *context, struct slice error)
{
    (void)context;
    send_message(LINK_ERROR, 0, error, NOTHING);
}

static void log_line(void *context, enum log_level level, const char *text)
{
    log_fields(context, level, text, NOTHING);
}

static void set_operation(void *context, struct slice name, bool is_long_poll)
{
    (void)context;
    send_message(LINK_OPERATION, is_long_poll, name, NOTHING);
}

struct sleeper {
    uv_timer_t timer;
    uint64_t request_id;
    struct sleeper *next;
    uint64_t round; /* the round that ends a sleep of 0 ms; 0: the timer ends the sleep */
    TAILQ_ENTRY(sleeper) link; /* in self.ready, if it has a round */
};

/* Returns false if the request is not a sleep. */
static bool end_sleep(uint64_t request_id)
{
    for (struct sleeper **at = &self.sleepers[request_id % BUCKETS]; *at != NULL;
         at = &(*at)->next) {
        if ((*at)->request_id != request_id) continue;
        if ((*at)->round != 0) TAILQ_REMOVE(&self.ready, *at, link);
        uv_close((uv_handle_t *)&(*at)->timer, net_free_data);
        *at = (*at)->next;
        return true;
    }
    return false;
}

/* Resumes the handler or task that waits for this request id. */
static void resume(uint64_t request_id, const struct reply *reply)
{
    note_progress();
    api_reply(self.api, request_id, reply);
}

static void wake(uv_timer_t *timer)
{
    const struct sleeper *sleeper = timer->data;
    resume(sleeper->request_id, &(struct reply){.body = slice_text("\xc0")});
    end_sleep(sleeper->request_id);
}

/* Ends the sleeps of 0 ms, with which spawned functions also begin. Sleeps that begin meanwhile
 * wait for the next iteration of the event loop, so that they cannot starve I/O and timers. */
static void wake_ready(uv_idle_t *idle)
{
    self.round++;
    while (!TAILQ_EMPTY(&self.ready) && TAILQ_FIRST(&self.ready)->round == self.round)
        wake(&TAILQ_FIRST(&self.ready)->timer);
    if (TAILQ_EMPTY(&self.ready)) uv_idle_stop(idle);
}

static void sleep_for(void *context, uint64_t request_id, uint64_t ms)
{
    (void)context;
    struct sleeper *sleeper = memory_zero(1, sizeof *sleeper);
    uv_timer_init(&self.loop, &sleeper->timer);
    sleeper->timer.data = sleeper;
    sleeper->request_id = request_id;
    sleeper->next = self.sleepers[request_id % BUCKETS];
    self.sleepers[request_id % BUCKETS] = sleeper;
    if (ms == 0) {
        sleeper->round = self.round + 1;
        TAILQ_INSERT_TAIL(&self.ready, sleeper, link);
        uv_idle_start(&self.idle, wake_ready);
        return;
    }
    /* The loop's clock is rounded down, so a timer could fire up to a millisecond early. */
    uint64_t behind_ms = net_now_us() / 1000 - uv_now(&self.loop);
    uv_timer_start(&sleeper->timer, wake, behind_ms + ms + 1, 0);
}

static enum error_code fetch(void *context, uint64_t request_id, struct slice options,
                             struct error *error)
{
    (void)context;
    struct http_client_callbacks callbacks = {.done = resume, .progress = note_progress};
    send_message(LINK_FETCH, 0, NOTHING, NOTHING);
    return http_client_start(&self.loop, callbacks, request_id, options, error);
}

struct computation {
    uv_work_t work;
    LIST_ENTRY(computation) link;
    uint64_t request_id;
    api_work *function;
    struct buffer input, output;
};

static void run_computation(uv_work_t *work)
{
    struct computation *computation = work->data;
    computation->function(buffer_slice(&computation->input), &computation->output);
}

static void end_computation(uv_work_t *work, int status)
{
    struct computation *computation = work->data;
    LIST_REMOVE(computation, link);
    if (status == 0)
        resume(computation->request_id,
               &(struct reply){.body = buffer_slice(&computation->output)});
    buffer_deinit(&computation->input);
    buffer_deinit(&computation->output);
    memory_free(computation);
}

static void compute(void *context, uint64_t request_id, api_work *function, struct slice input)
{
    (void)context;
    struct computation *computation = memory_alloc(sizeof *computation);
    *computation = (struct computation){
        .work.data = computation, .request_id = request_id, .function = function};
    buffer_append_slice(&computation->input, input);
    LIST_INSERT_HEAD(&self.computations, computation, link);
    thread_pool_start(&self.loop);
    uv_queue_work(&self.loop, &computation->work, run_computation, end_computation);
}

static void forget(void *context, uint64_t request_id)
{
    (void)context;
    for (struct computation *at = LIST_FIRST(&self.computations); at != NULL;
         at = LIST_NEXT(at, link)) {
        /* this fails if the work has begun */
        if (at->request_id == request_id) uv_cancel((uv_req_t *)&at->work);
    }
    if (!end_sleep(request_id)) http_client_cancel(request_id);
}

static void report_tasks(void *context, struct slice state)
{
    (void)context;
    send_message(LINK_TASKS, 0, state, NOTHING);
    flush(); /* now, because the task may block the loop next */
}

/* A message for the parent is sent at once, because the next attempt may block or crash. */
static void post(void *context, enum api_post kind, uint64_t process, uint64_t attempt,
                 struct slice value)
{
    (void)context;
    link_write(&self.out, (struct link_head){LINK_POST + (uint64_t)kind, 0, attempt, process},
               value, NOTHING);
    if (process == 0) flush();
}

static void runs(void *context, uint64_t exchange, const char *name)
{
    (void)context;
    SET_ON_PAGE(running, exchange);
    *stpncpy(self.page->script, name, sizeof self.page->script - 1) = 0;
}

/* If the worker ended by itself, the node might close the socket before it has read the last
 * message. */
static void wait_to_be_killed(void)
{
    flush();
    for (;;)
        pause();
}

static void fault(void *context, const char *text)
{
    (void)context;
    send_message(LINK_FAULT, 0, slice_text(text), NOTHING);
    wait_to_be_killed();
}

/* ---- signals ---- */

/* The first signal stops Lua code, which reports where it is. If the third signal finds the same
 * work, the script is stuck in a C function. */
static void interrupted(int number)
{
    static uint64_t asked, times;
    if (gettid() != getpid()) return;
    if (self.api == NULL || self.page->heartbeat == 0 || self.page->stalled != self.page->heartbeat)
        return;
    times = asked == self.page->heartbeat ? times + 1 : 1;
    asked = self.page->heartbeat;
    if (times == 3) die(number);
    api_interrupt(self.api, "stalled");
}

/* ---- the node's messages ---- */

static void lower_limit(int resource, uint64_t max)
{
    struct rlimit limit;
    if (getrlimit((unsigned)resource, &limit) != 0) return;
    limit.rlim_cur = limit.rlim_max = max < limit.rlim_max ? max : limit.rlim_max;
    setrlimit((unsigned)resource, &limit);
}

static enum error_code confine(const struct link_setup *setup, struct error *error)
{
    /* The OOM killer should choose a worker rather than the node. */
    int score = open("/proc/self/oom_score_adj", O_WRONLY);
    if (score >= 0) dprintf(score, "1000"), close(score);
    /* AddressSanitizer maps terabytes, so the limit is not set under it. */
    if (__lsan_do_leak_check == NULL) lower_limit(RLIMIT_DATA, setup->memory_max);
    lower_limit(RLIMIT_NOFILE, setup->files_max);
    if (setup->user != 0 &&
        (setgroups(0, NULL) || setgid((gid_t)setup->group) || setuid((uid_t)setup->user)))
        return error_set(error, ERROR_USAGE, "a worker cannot run as --api-user (%s)",
                         strerror(errno));
    prctl(PR_SET_PDEATHSIG, SIGHUP); /* only now, because setuid clears this setting */
    receive(MSG_DONTWAIT);           /* the node may have ended before that */
    return ERROR_OK;
}

/* A trial neither returns to the event loop nor closes the loaded app's Lua state, so none of the
 * work that api.lua has begun is continued. */
static void load(struct slice body, bool is_trial)
{
    struct link_setup setup = {0};
    struct error error;
    link_take(&body, &setup, sizeof setup);
    const struct api_ports ports = {
        .submit = submit,
        .relay = relay,
        .write = write_stream,
        .respond = respond,
        .get_report = get_report,
        .sleep = sleep_for,
        .fetch = fetch,
        .compute = compute,
        .forget = forget,
        .tasks = report_tasks,
        .post = post,
        .runs = runs,
        .app_error = send_app_error,
        .set_operation = set_operation,
        .fault = fault,
        .log = log_line,
        .log_fields = setup.logs_json ? log_fields : NULL,
        .memory_max = setup.memory_max / 2, /* Lua runs out first, and can say where */
    };

    struct mp_reader reader = mp_reader_of(body);
    struct slice bundle, names, config;
    if (!mp_read_string(&reader, &bundle) || !mp_read_string(&reader, &names) ||
        !mp_read_string(&reader, &config))
        die(0);

    self.api = api_new(&ports);
    enum error_code code = confine(&setup, &error);
    if (code == ERROR_OK) code = api_load(self.api, bundle, config, names, &error);
    self.has_loaded = code == ERROR_OK;

    buffer_clear(&self.scratch);
    if (code == ERROR_OK) api_outline(self.api, &self.scratch);
    if (is_trial) api_stop(self.api);
    send_message(LINK_LOADED, code,
                 code == ERROR_OK ? buffer_slice(&self.scratch) : slice_text(error.text), NOTHING);
    if (is_trial) wait_to_be_killed();
}

static void serve(const struct link_head *head, struct slice body)
{
    struct link_request request;
    uint64_t begun = self.page->begun & ~LINK_CLOSED;
    if (!atomic_compare_exchange_strong(&self.page->begun, &begun, begun + 1))
        return; /* the node has recalled the job */
    link_read_request(body, &request);
    bool served =
        head->type == LINK_AUTHENTICATE
            ? api_authenticate(self.api, head->exchange, &request.http)
            : api_serve(self.api, head->exchange, &request.http, head->number, &(bool){false});
    if (!served) /* api.lua defined different routes in this worker */
        respond(NULL, head->exchange, &(struct http_response){.status = 404});
}

/* Returns false if the node has recalled the attempt, or if this process cannot run it. */
static bool claim(uint64_t attempt)
{
    if (!self.has_loaded) return false;
    uint64_t begun = self.page->begun;
    return begun < attempt && atomic_compare_exchange_strong(&self.page->begun, &begun, attempt);
}

static void stop(void)
{
    struct api *api = self.api;
    flush();
    self.api = NULL;
    api_free(api);
    fflush(NULL);
    die(0);
}

static void handle(const struct link_head *head, struct slice body)
{
    struct reply reply;
    switch (head->type) {
    case LINK_LOAD:
    case LINK_TRY: load(body, head->type == LINK_TRY); break;
    case LINK_SERVE:
    case LINK_AUTHENTICATE: serve(head, body); break;
    case LINK_CANCEL: api_cancel(self.api, head->exchange); break;
    case LINK_EVENT: api_event(self.api, body); break;
    case LINK_STOP: stop(); break;
    case LINK_POST:
        if (head->exchange == 0 || claim(head->exchange))
            api_receive(self.api, head->number, head->exchange, body);
        break;
    case LINK_LEAD:
        api_lead(self.api, head->number);
        if (head->number == 0) send_message(LINK_LEAD, 0, NOTHING, NOTHING);
        break;
    case LINK_REPLY:
        link_take(&body, &reply.code, sizeof reply.code);
        reply.body = body;
        api_reply(self.api, head->number, &reply);
        break;
    }
}

/* Handles the messages that have arrived. Returns false if there was no complete message. */
static bool handle_all(void)
{
    struct link_head head;
    struct slice rest = buffer_slice(&self.in), body;
    while (link_next(&rest, &head, &body))
        continue;
    if (rest.size == self.in.size) return false;

    const struct buffer batch = self.in;
    self.in = self.batch;
    self.batch = batch;
    buffer_clear(&self.in);
    buffer_append_slice(&self.in, rest);

    uint64_t flushed_us = net_now_us();
    for (rest = buffer_slice(&batch); link_next(&rest, &head, &body);) {
        note_progress();
        SET_ON_PAGE(taken, ++self.taken);
        handle(&head, body);

        if (net_now_us() - flushed_us < GATHER_US) continue;
        flush();
        flushed_us = net_now_us();
    }
    return true;
}

/* ---- the loop ---- */

static void readable(uv_poll_t *poll, int status, int events)
{
    (void)status, (void)events;
    if (poll == &self.socket) receive(MSG_DONTWAIT);
}

static void alarm_fired(uv_timer_t *timer)
{
    (void)timer;
}

/* luv has a loop of its own, so that a script may also call uv.run(). This loop sleeps for both. */
static void end_iteration(uv_prepare_t *prepare)
{
    (void)prepare;
    int wait_ms = -1, descriptor = -1;
    do {
        note_progress();
        if (self.api != NULL) wait_ms = api_poll(self.api, &descriptor);
    } while (handle_all());
    if (descriptor >= 0 && self.luv.loop == NULL) uv_poll_init(&self.loop, &self.luv, descriptor);
    if (self.luv.loop != NULL && (descriptor >= 0) != uv_is_active((uv_handle_t *)&self.luv))
        uv_poll_start(&self.luv, descriptor >= 0 ? UV_READABLE : 0, readable);
    flush();
    if (wait_ms >= 0) uv_timer_start(&self.alarm, alarm_fired, (uint64_t)wait_ms, 0);
    uv_update_time(&self.loop);
    if (self.api != NULL) SET_ON_PAGE(memory_used, api_memory_used(self.api));
    SET_ON_PAGE(heartbeat, 0);
}

void worker_run(void)
{
    self.page = mmap(NULL, sizeof *self.page, PROT_READ | PROT_WRITE, MAP_SHARED, LINK_PAGE, 0);
    if (self.page == MAP_FAILED || fcntl(LINK_SOCKET, F_SETFD, FD_CLOEXEC) != 0) {
        fputs("moonclave: a node starts its workers by itself: see --api-workers in `moonclave "
              "help start`\n",
              stderr);
        return;
    }

    prctl(PR_SET_NAME, "moonclave-api");
    /* A worker is ended by a signal, which would lose buffered output. */
    setvbuf(stdout, NULL, _IOLBF, 0);
    /* The node may have inherited descriptors, or a library may have opened some without
     * O_CLOEXEC. */
    closefrom(LINK_SOCKET + 1);

    sigaction(LINK_INTERRUPT, &(struct sigaction){.sa_handler = interrupted}, NULL);
    signal(SIGHUP, die);

    if (uv_loop_init(&self.loop) != 0 || uv_poll_init(&self.loop, &self.socket, LINK_SOCKET) != 0)
        die(0);
    fcntl(LINK_SOCKET, F_SETFL, 0); /* libuv has made it non-blocking */
    uv_poll_start(&self.socket, UV_READABLE, readable);

    uv_timer_init(&self.loop, &self.alarm);
    TAILQ_INIT(&self.ready);
    uv_idle_init(&self.loop, &self.idle);
    uv_prepare_init(&self.loop, &self.iteration_end);
    uv_prepare_start(&self.iteration_end, end_iteration);

    for (;;)
        uv_run(&self.loop, UV_RUN_DEFAULT);
}
