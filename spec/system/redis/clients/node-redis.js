// node-redis, with its default options: version 4 speaks RESP2, version 6 RESP3.
const assert = require("node:assert/strict");
const { address, library, numbers, run, unbroken, until } = require("./harness");
const { createClient, WatchError } = require(library);

run(async () => {
  const connect = () => unbroken(createClient({ socket: address })).connect();
  const [redis, watcher, subscriber, reader] = await Promise.all(numbers(4).map(connect));
  const script = await redis.scriptLoad("return cjson.encode { total = redis.call('INCRBY', KEYS[1], ARGV[1]) }");
  const received = [];
  await subscriber.pSubscribe("news.*", (message, channel) => received.push([channel, message]));
  await redis.xGroupCreate("stream", "group", "$", { MKSTREAM: true });

  return {
    async incrementsOnce(round) {
      assert.deepEqual(await Promise.all(numbers(10).map(() => redis.incr("counter"))), numbers(10, round * 10 - 9));
    },
    async script(round) {
      assert.equal(await redis.evalSha(script, { keys: ["total"], arguments: ["3"] }), `{"total":${3 * round}}`);
    },
    async transaction(round) {
      const add = () => watcher.multi().incr("watched").get("watched").exec();
      await watcher.watch("watched");
      await redis.incr("watched");
      await assert.rejects(add(), WatchError);
      await watcher.watch("watched");
      assert.deepEqual(await add(), [2 * round, `${2 * round}`]);
    },
    async publishes(round) {
      assert.equal(await redis.publish("news.today", `${round}`), 1);
      await until(() => received.length > 0);
      assert.deepEqual(received.splice(0), [["news.today", `${round}`]]);
    },
    async stream(round) {
      const [[{ name, messages }], id] = await Promise.all([
        reader.xReadGroup("group", "me", { key: "stream", id: ">" }, { BLOCK: 0 }),
        redis.xAdd("stream", "*", { round: `${round}` }),
      ]);
      assert.deepEqual([name, ...messages.flatMap((entry) => [entry.id, entry.message.round])],
        ["stream", id, `${round}`]);
      assert.equal(await redis.xAck("stream", "group", id), 1);
    },
    async shapes(round) {
      const member = { value: "a", score: round + 0.5 };
      await redis.multi().hSet("hash", { round }).zAdd("scores", member).sAdd("set", "a").exec();
      assert.deepEqual({ ...(await redis.hGetAll("hash")) }, { round: `${round}` });
      assert.deepEqual(await redis.zRangeWithScores("scores", 0, -1), [member]);
      assert.deepEqual(await redis.sMembers("set"), ["a"]);
      assert.equal(await redis.get("nothing"), null);
      await assert.rejects(redis.incr("hash"), { message: /^WRONGTYPE / });
    },
  };
});
