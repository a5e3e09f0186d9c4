// Clients whose own node is killed. They know the nodes by one name, and so connect to the next.
const assert = require("node:assert/strict");
const { address, run } = require("./harness");

const socket = { host: require("./name")(0), port: address.port };

run(async () => {
  const scenarios = {};
  for (const name of ["ioredis5", "ioredis", "redis4", "redis"]) {
    const library = require(name);
    const client = name.startsWith("io") ? new library(socket) : library.createClient({ socket });
    client.on("error", () => {}).once("reconnecting", () => console.log(`${name} lost its connection`));
    if (!name.startsWith("io")) await client.connect();
    // ioredis sends an unanswered command again. node-redis rejects it, so its caller has to.
    const send = (...words) => client.call?.(...words) ?? client.sendCommand(words).catch((error) =>
      (error instanceof library.ErrorReply ? Promise.reject(error) : send(...words)));
    await send("PING");
    scenarios[name] = async (round) => {
      await send("SADD", name, `${round}`);
      assert.equal(await send("SCARD", name), round);
    };
  }
  return scenarios;
});
