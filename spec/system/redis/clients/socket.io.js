// Socket.IO with its Redis adapter: three servers, each on its own node and with one browser. The adapter asks PUBSUB
// NUMSUB how many servers must answer. The spec kills the third node.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const http = require("node:http");
const { createAdapter } = require("@socket.io/redis-adapter");
const Redis = require("ioredis");
const { createClient } = require("redis");
const { Server } = require("socket.io");
const { io: browse } = require("socket.io-client");
const { address, numbers, run, unbroken, until } = require("./harness");

// The adapter counts in one way with ioredis, and in another with node-redis.
async function connect(number) {
  const socket = { host: `127.0.0.${number}`, port: address.port };
  if (number === 2) return unbroken(createClient({ socket })).connect();
  const client = new Redis(socket);
  await once(client, "ready");
  return number === 1 ? unbroken(client) : client.on("error", () => {});
}

async function start(number) {
  const [publisher, subscriber] = [await connect(number), await connect(number)];
  const web = http.createServer();
  const server = new Server(web, { adapter: createAdapter(publisher, subscriber, { requestsTimeout: 60000 }) });
  server.on("who", (answer) => answer(number));
  server.on("connection", (socket) => (socket.data.server = number));
  await subscriber.ping(); // its answer follows those to the adapter's subscriptions
  await once(web.listen(0, "127.0.0.1"), "listening");
  const browser = browse(`http://127.0.0.1:${web.address().port}`, { transports: ["websocket"] });
  browser.on("hello", (answer) => answer(number));
  await once(browser, "connect");
  return { number, server, subscriber };
}

async function check(servers) {
  const all = servers.map(({ number }) => number);
  for (const { number, server } of servers) {
    assert.deepEqual((await server.fetchSockets()).map(({ data }) => data.server).sort(), all);
    assert.deepEqual((await server.serverSideEmitWithAck("who")).sort(), all.filter((other) => other !== number));
    assert.deepEqual((await server.timeout(60000).emitWithAck("hello")).sort(), all);
  }
}

run(async () => {
  const servers = await Promise.all(numbers(3).map(start));
  await check(servers);
  const third = servers.pop();
  const killed = new Promise((resolve) => third.subscriber.once("close", resolve));
  const counted = async ({ server }) => (await server.of("/").adapter.serverCount()) === 2;
  return {
    async withoutTheThird() {
      await killed;
      for (const each of servers) await until(() => counted(each));
      await check(servers);
    },
  };
});
