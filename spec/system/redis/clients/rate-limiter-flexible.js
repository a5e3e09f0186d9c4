// rate-limiter-flexible: one limit, shared by a client of ioredis and a client of node-redis.
const assert = require("node:assert/strict");
const Redis = require("ioredis");
const { RateLimiterRedis, RateLimiterRes } = require("rate-limiter-flexible");
const { createClient } = require("redis");
const { address, numbers, run, unbroken, until } = require("./harness");

// A rejection is a RateLimiterRes. Anything else is an error.
const allowed = (consumed) =>
  consumed.then(() => true, (reason) => (reason instanceof RateLimiterRes ? false : Promise.reject(reason)));

run(async () => {
  const limiters = [
    { storeClient: unbroken(new Redis(address)) },
    { storeClient: await unbroken(createClient({ socket: address })).connect(), useRedisPackage: true },
  ].map((store) => new RateLimiterRedis({ ...store, points: 7, duration: 600 }));

  return {
    async limits(round) {
      const answers = await Promise.all(numbers(20).map((n) => allowed(limiters[n % 2].consume(round))));
      assert.equal(answers.filter(Boolean).length, 7);
      const { consumedPoints, msBeforeNext } = await limiters[round % 2].get(round);
      assert.equal(consumedPoints, 20);
      assert.ok(msBeforeNext > 0 && msBeforeNext <= 600000);
    },
    async blocksForAWhile() {
      await limiters[0].block("rude", 600);
      assert.equal(await allowed(limiters[1].consume("rude")), false);
      await limiters[1].block("rude", 1);
      await until(() => allowed(limiters[0].consume("rude")));
    },
  };
});
