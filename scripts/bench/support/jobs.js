// The producer and the workers of jobs.lua. SERVERS is "moonclave:PORT:NODE" or "sentinel:PORT".
//   node jobs.js SERVERS work FILE          a worker; appends its records to FILE, until SIGTERM
//   node jobs.js SERVERS add FIRST LAST PID adds these jobs, and kills PID when half of them are acknowledged
//   node jobs.js SERVERS drain              waits until no job is left
const { once } = require("node:events");
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const UNLOCKED = /^(Missing lock|Lock mismatch|could not renew lock) for job /;
const BROKEN = /^E(CONNREFUSED|CONNRESET|PIPE)$/;
const [servers, role, ...rest] = process.argv.slice(2);
const [system, port, node] = servers.split(":");
const retry = () => 50;
const connection = {
  retryStrategy: retry,
  maxRetriesPerRequest: null,
  ...(system === "sentinel"
    ? { sentinels: [{ host: "127.0.0.1", port: Number(port) }], name: "jobs", sentinelRetryStrategy: retry }
    : { host: require("../../../spec/system/redis/clients/name")(Number(node)), port: Number(port) }),
};
const open = () => new Queue("jobs", { connection }).on("error", () => {});

const roles = {
  // The records: "run ID" when a job begins; "unlocked ID" when the server rejects the end of that run for want of the
  // lock; "broken" for a lost connection; "error TEXT".
  async work(path) {
    const file = fs.openSync(path, "a");
    const record = (text) => fs.writeSync(file, `${text}\n`);
    let connected = false;
    const worker = new Worker("jobs", async (job) => {
      connected = true;
      record(`run ${job.id}`);
      const complete = job.moveToCompleted.bind(job);
      job.moveToCompleted = (...words) => complete(...words).catch((error) => {
        if (UNLOCKED.test(error.message)) record(`unlocked ${job.id}`);
        throw error;
      });
      await sleep(5);
    }, { connection, concurrency: 16, lockDuration: 2000, stalledInterval: 1000, maxStalledCount: 100 });
    worker.on("ioredis:close", () => {
      if (connected) record("broken");
      connected = false;
    });
    worker.on("error", ({ code, message }) => {
      if (!UNLOCKED.test(message) && !BROKEN.test(code)) record(`error ${message.replaceAll("\n", " ")}`);
    });
    await once(process, "SIGTERM");
    await worker.close();
  },

  // A job has its own id, and is kept for a while. So an add that ioredis sends again does not make a second job.
  async add(...words) {
    const [first, last, pid] = words.map(Number);
    const queue = open();
    let next = first;
    let acknowledged = 0;
    await Promise.all(Array.from({ length: 16 }, async () => {
      while (next <= last) {
        await queue.add("job", {}, { jobId: `j${next++}`, removeOnComplete: 10000 });
        if (++acknowledged === Math.ceil((last - first + 1) / 2)) process.kill(pid, "SIGKILL");
      }
    }));
  },

  async drain() {
    const queue = open();
    while ((await queue.getJobCountByTypes("waiting", "active")) > 0) await sleep(100);
  },
};

roles[role](...rest).then(() => process.exit(0));
