// BullMQ: a queue for each of its features. An event "error" without a listener is printed, which fails the spec.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { address: connection, numbers, run, until } = require("./harness");

// A queue with a worker. finish(jobs) waits for their results by QueueEvents. `done` lists the jobs as they were run.
async function open(name, work, options) {
  const done = [];
  const queue = new Queue(name, { connection });
  const events = new QueueEvents(name, { connection, lastEventId: "0" });
  const worker = new Worker(name, async (job) => done.push(job) && work(job), { connection, ...options });
  await Promise.all([queue, events, worker].map((part) => part.waitUntilReady()));
  events.setMaxListeners(0);
  queue.setMaxListeners(0);
  return { queue, events, done, finish: (...jobs) => Promise.all(jobs.map((job) => job.waitUntilFinished(events))) };
}

const bulk = (list, options = () => ({})) => list.map((n) => ({ name: "job", data: { n }, opts: options(n) }));
const taken = (done) => done.splice(0).map((job) => job.data.n);

run(async () => {
  const plain = await open("plain", (job) => job.data.n * 2, { concurrency: 4 });
  const activated = []; // a worker with several slots may start its jobs in another order than it got them
  plain.events.on("active", ({ jobId }) => activated.push(jobId));
  const delayed = await open("delayed", () => Date.now());
  const retried = await open("retried", (job) => job.attemptsMade || Promise.reject(new Error("not yet")));
  const repeated = await open("repeated", () => {});
  const ranked = await open("ranked", () => {});
  const limited = await open("limited", () => {}, { limiter: { max: 2, duration: 150 } });
  const tree = await open("tree", async (job) =>
    Object.values(await job.getChildrenValues()).reduce((sum, n) => sum + n, job.data.n));
  const flows = new FlowProducer({ connection });
  const stalling = new Queue("stalling", { connection });
  const sleeper = new Worker("stalling", null, { connection, lockDuration: 50, stalledInterval: 50 });
  const rescuer = new Worker("stalling", null, { connection });
  await sleeper.startStalledCheckTimer();

  return {
    async adds(round) {
      const jobs = await Promise.all(numbers(5, round).map((n) => plain.queue.add("job", { n })));
      assert.deepEqual(await plain.finish(...jobs), numbers(5, round).map((n) => n * 2));
      assert.deepEqual(activated.splice(0), jobs.map((job) => job.id));
      assert.deepEqual(taken(plain.done).sort((a, b) => a - b), numbers(5, round));
      assert.equal(await plain.queue.getCompletedCount(), 5 * round);
    },
    async delays(round) {
      const job = await delayed.queue.add("job", { n: round }, { delay: 150 });
      assert.ok((await delayed.finish(job))[0] >= job.timestamp + 150);
      assert.deepEqual(taken(delayed.done), [round]);
    },
    async retries(round) {
      const job = await retried.queue.add("job", { n: round }, { attempts: 2, backoff: 20 });
      assert.deepEqual(await retried.finish(job), [1]);
      assert.deepEqual(taken(retried.done), [round, round]);
    },
    async repeats(round) {
      await repeated.queue.upsertJobScheduler(`every-${round}`, { every: 100, limit: 3 }, { data: { n: round } });
      await until(async () => (await repeated.queue.getCompletedCount()) >= 3 * round);
      assert.deepEqual(taken(repeated.done), [round, round, round]);
      assert.equal(await repeated.queue.getDelayedCount(), 0);
    },
    async priorities() {
      await ranked.queue.pause();
      const jobs = await ranked.queue.addBulk(bulk([3, 5, 1, 4, 2], (priority) => ({ priority })));
      await ranked.queue.resume();
      await ranked.finish(...jobs);
      assert.deepEqual(taken(ranked.done), numbers(5));
    },
    async flows(round) {
      const step = (n, ...children) => ({ name: "step", queueName: "tree", data: { n }, children });
      const { job } = await flows.add(step(round, step(10, step(100), step(1000)), step(10000)));
      assert.deepEqual(await tree.finish(job), [11110 + round]);
      assert.equal(taken(tree.done).length, 5);
    },
    async rateLimit() {
      const began = Date.now();
      await limited.finish(...(await limited.queue.addBulk(bulk(numbers(7)))));
      assert.ok(Date.now() - began >= 2 * 150); // four windows, of which the first and the last need not be whole
      assert.deepEqual(taken(limited.done), numbers(7));
    },
    async stalls(round) {
      const { id } = await stalling.add("job", {});
      const [[stalled], first] = await Promise.all([once(sleeper, "stalled"), sleeper.getNextJob("first")]);
      const second = await rescuer.getNextJob("second");
      assert.deepEqual([stalled, first.id, second.id], [id, id, id]);
      await assert.rejects(first.moveToCompleted("late", "first", false), /Lock mismatch/);
      await second.moveToCompleted(round, "second", false);
      assert.equal((await stalling.getJob(id)).returnvalue, round);
    },
  };
});
