// Drives BullMQ through all of its scripts on the Redis at port argv[2], and writes what it sends to the file argv[3].
// No worker runs by itself and the clock is made up, so the commands are the same in every run.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const Redis = require("ioredis");
const scripts = Object.values(require("bullmq/dist/cjs/scripts"));
const { RedisRelayBackend } = require("bullmq/dist/cjs/classes/redis-relay-backend");
const { FlowProducer, Queue, Worker } = require("bullmq");

const HOUR = 3600000;
let now = Math.floor(Date.now() / 1000) * 1000;

// Goes before each script, and pins what differs between two runs of Redis itself.
const PINNED = `local real = redis
local function pinned(call) return function(name, ...)
  local args, upper = { ... }, name:upper()
  if upper == "TIME" then return { "${now / 1000}", "0" } end
  for i = 1, upper == "XADD" and 5 or 0 do if args[i] == "*" then args[i] = "1-*" end end
  local reply = call(name, unpack(args, 1, select("#", ...)))
  if upper == "SMEMBERS" or upper == "SSCAN" then table.sort(upper == "SSCAN" and reply[2] or reply) end
  return upper == "PTTL" and reply > 0 and math.ceil(reply / 1e6) * 1e6 or reply
end end
local redis = { call = pinned(real.call), pcall = pinned(real.pcall), error_reply = real.error_reply } `;
for (const script of scripts) script.content = PINNED + script.content;
Date.now = () => ++now;

const sent = [];
const toWritable = Redis.Command.prototype.toWritable;
Redis.Command.prototype.toWritable = function (...rest) {
  const bytes = toWritable.apply(this, rest);
  sent.push(Buffer.from(bytes));
  return bytes;
};

const connection = new Redis({ port: Number(process.argv[2]), maxRetriesPerRequest: null });
const rejected = (promise) => assert.rejects(promise);
const evaluate = (name, keys, ...args) =>
  connection.eval(scripts.find((script) => script.name === name).content, keys.length, ...keys, ...args);

function open(name, options) {
  const queue = new Queue(name, { connection });
  const worker = new Worker(name, null, { connection, autorun: false, name: "w", lockDuration: HOUR,
    stalledInterval: HOUR, skipStalledCheck: true, metrics: { maxDataPoints: 5 }, ...options });
  return { queue, worker, take: () => worker.moveToActive("token", "w") };
}

async function lives() {
  const { queue, worker, take } = open("lives");
  const options = { attempts: 3, backoff: { type: "exponential", delay: 1500.5 }, keepLogs: 2, stackTraceLimit: 0,
    removeOnComplete: { age: 3600, count: 2 }, removeOnFail: 5, sizeLimit: 1e6 };
  await queue.add("first", { text: "é/\"\n😀", n: 1 / 3 }, options);
  await queue.addBulk([1, 2, 3, 4].map((n) => ({ name: "bulk", data: n, opts: { lifo: n > 2, attempts: 2 } })));
  await queue.add("named", {}, { jobId: "mine", removeOnComplete: true });
  await queue.add("named", {}, { jobId: "mine" });
  const ranked = await queue.add("ranked", {}, { priority: 2097151 });
  const late = await queue.add("late", {}, { delay: HOUR, priority: 3 });
  await queue.add("soon", {}, { delay: 5000 });
  await ranked.changePriority({ priority: 7, lifo: true });
  await late.changeDelay(2 * HOUR);
  await queue.getCountsPerPriority([0, 3, 7]);
  await queue.getJobs(["waiting", "delayed", "prioritized"], 0, 10, true);
  await queue.getRanges(["waiting", "delayed"], 0, 10);
  await late.promote();
  await rejected(late.promote());
  await queue.pause();
  await take();
  await queue.resume();
  let job = await take();
  await job.updateProgress({ done: 0.5 });
  await job.updateData({ changed: true });
  for (const line of ["a", "b", "c"]) await queue.addJobLog(job.id, line, 2);
  await job.extendLock("token", HOUR);
  await worker.extendJobLocks([job.id, "none"], ["token", "token"], HOUR);
  await job.getState();
  await rejected(job.moveToCompleted(1, "other"));
  await job.moveToWait("token");
  await (await take()).moveToDelayed(now + 1000, "token");
  for (let round = 0; (job = await take()); round++, now += 45000) {
    if (round % 3) await job.moveToFailed("no", "token");
    else await job.moveToCompleted({ round }, "token", false);
    await queue.backend.isFinished(job.id, true);
  }
  await queue.getMetrics("completed");
  await queue.getJobCounts();
  await (await queue.getFailed())[0].retry();
  await queue.retryJobs({ count: 2, timestamp: now });
  await queue.add("late", {}, { delay: HOUR });
  await queue.promoteJobs();
  await (await take()).moveToCompleted("and the next", "token", true);
  await queue.clean(0, 1, "completed");
  await queue.clean(0, 1, "wait");
  await queue.drain(true);
  await connection.hset("bull:lives:999", "name", "orphan");
  await queue.removeOrphanedJobs();
  await rejected(queue.obliterate());
  await queue.obliterate({ force: true, count: 2 });
}

async function limits() {
  const { queue, worker, take } = open("limits", { limiter: { max: 2, duration: HOUR }, maxStalledCount: 1 });
  await queue.setGlobalConcurrency(2);
  for (const n of [1, 2]) await queue.add("once", n, { deduplication: { id: "d", ttl: HOUR } });
  for (const n of [1, 2]) {
    await queue.add("last", n, { delay: HOUR, deduplication: { id: "e", ttl: HOUR, extend: true, replace: true } });
  }
  const kept = await queue.add("kept", 1, { deduplication: { id: "f", keepLastIfActive: true } });
  await queue.add("third", {});
  const job = await take();
  await take();
  await queue.add("kept", 2, { deduplication: { id: "f", keepLastIfActive: true } });
  await take();
  await queue.isMaxed();
  await queue.getRateLimitTtl(2);
  await kept.moveToCompleted(1, "token", false);
  await job.removeDeduplicationKey();
  await connection.del(`bull:limits:${job.id}:lock`);
  for (const _ of [1, 2]) {
    await worker.moveStalledJobsToWait();
    await connection.del("bull:limits:stalled-check");
  }
  await job.remove();

  // BullMQ itself sends these only to an older Redis, or no longer.
  await queue.removeRateLimitKey();
  const { id } = await take();
  const direct = (name, keys, ...args) => evaluate(name, keys.map((key) => queue.toKey(key)), ...args);
  const states = ["completed", "failed", "delayed", "active", "wait", "paused", "waiting-children", "prioritized"];
  await direct("getState", states, id);
  await direct("isJobInList", ["active"], id);
  await direct("saveStacktrace", [id], "[]", "why");
  await direct("releaseLock", [`${id}:lock`], "token");
}

async function schedules() {
  const { queue, take } = open("schedules");
  await queue.upsertJobScheduler("often", { every: 60000, limit: 5 }, { data: { a: 1 }, opts: { attempts: 2 } });
  await queue.upsertJobScheduler("daily", { pattern: "0 0 * * *", tz: "UTC" }, { name: "d", opts: { priority: 1 } });
  await queue.upsertJobScheduler("often", { every: 30000, offset: 100 }, { opts: { removeOnComplete: 1 } });
  now += 60000;
  await (await take()).moveToCompleted(1, "token", false);
  await queue.getJobScheduler("often");
  await queue.removeJobScheduler("daily");
}

async function flows() {
  const parents = open("parents"), children = open("children");
  const child = (opts) => ({ name: "child", queueName: "children", opts });
  const tree = (...list) =>
    new FlowProducer({ connection }).add({ name: "parent", queueName: "parents", children: list.map(child) });
  const first = await tree({}, { ignoreDependencyOnFailure: true }, { removeDependencyOnFailure: true });
  await parents.queue.getDependencies(first.job.id, "pending", 0, 10);
  await (await children.take()).moveToCompleted({ sum: 1 }, "token", false);
  for (const _ of [1, 2]) await (await children.take()).moveToFailed("no", "token");
  await parents.queue.getDependencies(first.job.id, "processed", 0, 10);
  await first.job.getDependenciesCount();
  const parent = await parents.take();
  await children.queue.add("more", {}, { parent: { id: parent.id, queue: parent.queueQualifiedName } });
  await parent.moveToWaitingChildren("token");
  await (await children.take()).removeChildDependency();
  await tree({ failParentOnFailure: true }, { continueParentOnFailure: true });
  for (const _ of [1, 2]) await (await children.take()).moveToFailed("no", "token");
  await (await tree({}, { delay: HOUR })).job.removeUnprocessedChildren();
  await (await tree({ priority: 1 }, {})).job.remove();
}

async function relays() {
  const relay = new RedisRelayBackend({ connection, namespace: "news", nodeId: "a" });
  for (const node of ["a", "b"]) await relay.registerNode(node, HOUR, { node });
  await relay.heartbeat("a", HOUR);
  await relay.subscribe("a", "one", "sport.*");
  await relay.subscribe("b", "two", "sport.golf");
  for (const retainMs of [0, HOUR]) await relay.publish("sport.golf", "{}", { ts: now, retainMs, maxSize: 1000 });
  const { cursor } = await relay.readInbox("a", "0-0", { count: 10, blockMs: 0 });
  await relay.trimInbox("a", cursor, 1);
  await relay.exec("relayAckInbox", ["a", cursor]);
  for (const list of ["getNodes", "getPatterns", "getRetained"]) await relay[list](0, -1);
  await relay.getNamespaces();
  await relay.deleteRetained("sport.golf");
  await relay.removeEndpoint("a", "one");
  await relay.sweep(10);
  await relay.unregisterNode("b");
}

(async () => {
  for (const part of [lives, limits, schedules, flows, relays]) await part();
  const all = Buffer.concat(sent);
  assert.deepEqual(scripts.filter((script) => !all.includes(script.content)).map((script) => script.name), []);
  fs.writeFileSync(process.argv[3], all);
  console.log(scripts.length);
  process.exit(0);
})();
