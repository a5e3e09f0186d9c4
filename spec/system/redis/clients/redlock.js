// redlock. The whole cluster is one server to it.
const assert = require("node:assert/strict");
const Redis = require("ioredis");
const Redlock = require("redlock");
const { address, numbers, run, unbroken } = require("./harness");

const LONG_MS = 600000;

run(async () => {
  const clients = numbers(4).map(() => unbroken(new Redis(address)));
  await Promise.all(clients.map((client) => client.ping()));
  const open = (client, retryCount) =>
    new Redlock([client], { retryCount, retryDelay: 5, retryJitter: 5 }).on("clientError", assert.ifError);
  const patient = clients.map((client) => open(client, -1));
  const hasty = open(clients[0], 0);

  return {
    async excludes(round) {
      await Promise.all(clients.map(async (client, i) => {
        const lock = await patient[i].lock("lock", LONG_MS);
        await client.set("guarded", Number(await client.get("guarded")) + 1);
        await lock.unlock();
      }));
      assert.equal(await clients[0].get("guarded"), `${4 * round}`);
    },
    async extendsAndExpires() {
      const lock = await patient[1].lock("lease", LONG_MS);
      await assert.rejects(hasty.lock("lease", LONG_MS), Redlock.LockError);
      await lock.extend(2 * LONG_MS);
      assert.ok((await clients[0].pttl("lease")) > LONG_MS);
      await clients[0].pexpire("lease", 50);
      const next = await patient[2].lock("lease", LONG_MS);
      await assert.rejects(lock.unlock(), Redlock.LockError);
      await next.unlock();
    },
  };
});
