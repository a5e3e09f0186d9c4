// The producer and the workers of jobs.lua. SERVERS is "moonclave:PORT:NODE" or "sentinel:PORT".
//   node jobs.js SERVERS work FILE          a worker; appends its records to FILE
//   node jobs.js SERVERS add FIRST LAST PID adds these jobs, and kills PID when half of them are acknowledged
//   node jobs.js SERVERS drain              waits until no job is left, and prints how many are completed
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const [servers, role, ...rest] = process.argv.slice(2);
const [system, port, node] = servers.split(":");
const retry = () => 50;
const connection = {
  retryStrategy: retry,
  maxRetriesPerRequest: null,
  ...(system === "sentinel"
    ? { sentinels: [{ host: "127.0.0.1", port: Number(port) }], name: "jobs", sentinelRetryStrategy: retry }
    : { host: require("../../spec/redis/clients/name")(Number(node)), port: Number(port) }),
};
const open = () => new Queue("jobs", { connection }).on("error", () => {});

const roles = {
  // A record has the worker's pid, and then: "run ID" when a job begins; "completed ID" when the server has
  // acknowledged its end; "unlocked ID" when the server has refused its end for want of the lock; "broken" for a
  // lost connection; "error TEXT". All workers append to one file, so the records are in the order of time.
  work(path) {
    const file = fs.openSync(path, "a");
    const record = (text) => fs.writeSync(file, `${process.pid} ${text}\n`);
    const worker = new Worker("jobs", async ({ id }) => record(`run ${id}`) && sleep(5),
      { connection, concurrency: 16, lockDuration: 2000, stalledInterval: 1000, maxStalledCount: 100 });
    let connected = false;
    worker.on("completed", ({ id }) => record(`completed ${id}`));
    worker.on("active", () => (connected = true));
    worker.on("ioredis:close", () => {
      if (connected) record("broken");
      connected = false;
    });
    worker.on("error", ({ code, message }) => {
      const id = message.match(/^(?:Missing lock|Lock mismatch) for job (j\d+)\./)?.[1];
      if (id) record(`unlocked ${id}`);
      else if (!/^E(CONNREFUSED|CONNRESET|PIPE)$/.test(code)) record(`error ${message.replace(/j\d+|\n/g, "*")}`);
    });
    return new Promise(() => {});
  },

  // A job has its own id, so an add that ioredis sends again does not make a second job.
  async add(...words) {
    const [first, last, pid] = words.map(Number);
    const queue = open();
    let next = first;
    let acknowledged = 0;
    await Promise.all(Array.from({ length: 16 }, async () => {
      while (next <= last) {
        await queue.add("job", {}, { jobId: `j${next++}` });
        if (++acknowledged === Math.ceil((last - first + 1) / 2)) process.kill(pid, "SIGKILL");
      }
    }));
  },

  async drain() {
    const queue = open();
    while ((await queue.getJobCountByTypes("waiting", "active")) > 0) await sleep(100);
    console.log(await queue.getCompletedCount());
  },
};

roles[role](...rest).then(() => process.exit(0));
