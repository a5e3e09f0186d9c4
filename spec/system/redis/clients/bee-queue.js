// bee-queue, on its own node-redis 3. Results reach the producer by publish and subscribe.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const Queue = require("bee-queue");
const { address, run, unbroken } = require("./harness");

// A queue with a worker. Returns a function that saves the job that `shape` makes, and returns its result.
async function open(name, work) {
  const queue = new Queue(name, { redis: address, activateDelayedJobs: true, delayedDebounce: 10 });
  await queue.ready();
  [queue.client, queue.eclient].forEach(unbroken);
  queue.process(async (job) => work(job));
  return async (data, shape = (job) => job) => {
    const [[id, result], job] = await Promise.all([once(queue, "job succeeded"), shape(queue.createJob(data)).save()]);
    assert.equal(id, job.id);
    assert.deepEqual(await queue.checkHealth(),
      { waiting: 0, active: 0, succeeded: Number(id), failed: 0, delayed: 0, newestJob: Number(id) });
    return result;
  };
}

run(async () => {
  let tries = 0;
  const plain = await open("plain", (job) => job.data.n * 2);
  const delayed = await open("delayed", () => Date.now());
  const retried = await open("retried", () => (++tries % 3 ? Promise.reject(new Error("not yet")) : tries));

  return {
    async adds(round) {
      assert.equal(await plain({ n: round }), 2 * round);
    },
    async delays() {
      const due = Date.now() + 100;
      assert.ok((await delayed({}, (job) => job.delayUntil(due))) >= due);
    },
    async retries(round) {
      assert.equal(await retried({}, (job) => job.retries(2)), 3 * round);
    },
  };
});
