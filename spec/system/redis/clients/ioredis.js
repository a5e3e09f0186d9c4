// ioredis, with its default options.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { address, library, numbers, run, unbroken, until } = require("./harness");
const Redis = require(library);

run(async () => {
  const [redis, watcher, subscriber, waiter] = numbers(4).map(() => unbroken(new Redis(address)));
  await Promise.all([redis, watcher, subscriber, waiter].map((client) => once(client, "ready")));
  redis.defineCommand("transfer", {
    numberOfKeys: 2,
    lua: "return { redis.call('DECRBY', KEYS[1], ARGV[1] / 2), redis.call('INCRBY', KEYS[2], ARGV[1] / 2) }",
  });
  const received = [];
  subscriber.on("message", (channel, message) => received.push([channel, message]));
  await subscriber.subscribe("news");

  return {
    async incrementsOnce(round) {
      assert.deepEqual(await Promise.all(numbers(10).map(() => redis.incr("counter"))), numbers(10, round * 10 - 9));
    },
    async pipeline(round) {
      const pipeline = redis.pipeline();
      for (const n of numbers(20, round)) pipeline.set("piped", n).get("piped");
      assert.deepEqual(await pipeline.exec(), numbers(20, round).flatMap((n) => [[null, "OK"], [null, `${n}`]]));
    },
    async definedCommand(round) {
      assert.deepEqual(await redis.transfer("from", "to", 10), [-5 * round, 5 * round]);
    },
    async transaction(round) {
      const add = () => watcher.multi().incr("watched").get("watched").exec();
      await watcher.watch("watched");
      await redis.incr("watched");
      assert.equal(await add(), null);
      await watcher.watch("watched");
      assert.deepEqual(await add(), [[null, 2 * round], [null, `${2 * round}`]]);
    },
    async publishes(round) {
      assert.equal(await redis.publish("news", round), 1);
      await until(() => received.length > 0);
      assert.deepEqual(received.splice(0), [["news", `${round}`]]);
    },
    async blocks(round) {
      assert.deepEqual(await Promise.all([waiter.blpop("list", 0), redis.rpush("list", round)]),
        [["list", `${round}`], 1]);
    },
    async shapes(round) {
      const bytes = Buffer.from([0, 13, 10, 255, round % 256]);
      await redis.multi().hset("hash", { round }).zadd("scores", round + 0.5, "a").set("bytes", bytes).exec();
      assert.deepEqual(await redis.hgetall("hash"), { round: `${round}` });
      assert.deepEqual(await redis.zrange("scores", 0, -1, "WITHSCORES"), ["a", `${round}.5`]);
      assert.deepEqual(await redis.getBuffer("bytes"), bytes);
      await assert.rejects(redis.incr("hash"), { message: /^WRONGTYPE / });
    },
  };
});
