// The load of BullMQ for redis.lua: node bullmq.js JOBS QUEUES WORKERS DEPTH HOST:PORT ...
// A queue has one connection, and a worker has two. Each of them keeps DEPTH jobs in flight.
// Prints a Lua table of figures. A job's latency runs from its add until its worker knows that it is completed.
const assert = require("node:assert/strict");
const { Queue, Worker } = require("bullmq");

const [count, queueCount, workerCount, depth] = process.argv.slice(2, 6).map(Number);
const warmup = Math.ceil(count / 4);
const servers = process.argv.slice(6).map((text) => ({ host: text.split(":")[0], port: Number(text.split(":")[1]) }));
const at = (i) => ({ connection: servers[i % servers.length] });

const several = (length, make) => Array.from({ length }, (_, i) => make(i));

const queues = several(queueCount, (i) => new Queue("bench", {
  ...at(workerCount + i), defaultJobOptions: { removeOnComplete: true } }));
const workers = several(workerCount, (i) => new Worker("bench", async () => {}, { ...at(i), concurrency: depth }));
const parts = [...queues, ...workers];
for (const part of parts) part.on("error", (error) => process.nextTick(assert.ifError, error));

// Adds so many jobs, waits until they are done, and returns their latencies.
async function pass(jobs) {
  const latencies = new Map();
  const done = new Promise((resolve) => workers.forEach((worker) => {
    worker.removeAllListeners("completed").on("completed", ({ id, data }) => {
      assert.ok(!latencies.has(id), `job ${id} was done twice`);
      if (latencies.set(id, performance.now() - data.added).size === jobs) resolve();
    });
  }));
  let left = jobs;
  await Promise.all(several(queueCount * depth, async (i) => {
    const queue = queues[i % queueCount];
    while (left-- > 0) await queue.add("job", { added: performance.now(), body: "x".repeat(256) });
  }));
  await done;
  return [...latencies.values()].sort((a, b) => a - b);
}

(async () => {
  await pass(warmup);
  const [began, before] = [performance.now(), process.cpuUsage()];
  const latencies = await pass(count);
  const [ms, { user, system }] = [performance.now() - began, process.cpuUsage(before)];
  const quantile = (part) => latencies[Math.floor(count * part)];
  console.log(`{ jobs = ${warmup + count}, rate = ${(count * 1000) / ms}, client_us = ${(user + system) / count},
    p50_ms = ${quantile(0.5)}, p99_ms = ${quantile(0.99)} }`);
  await Promise.all(parts.map((part) => part.close()));
})();
