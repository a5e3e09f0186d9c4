// connect-redis, as the store of a web server that counts the visits of each session.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const http = require("node:http");
const { RedisStore } = require("connect-redis");
const session = require("express-session");
const { createClient } = require("redis");
const { address, run, unbroken } = require("./harness");

run(async () => {
  const client = await unbroken(createClient({ socket: address })).connect();
  const store = new RedisStore({ client });
  const sessions = session({ store, secret: "spec", resave: false, saveUninitialized: false });
  const server = http.createServer((request, response) => sessions(request, response, (error) => {
    assert.ifError(error);
    request.session.visits = (request.session.visits ?? 0) + 1;
    response.end(`${request.session.visits}`);
  }));
  server.keepAliveTimeout = 0;
  await once(server.listen(0, "127.0.0.1"), "listening");

  // Returns the cookie for the next visit.
  async function visit(expected, cookie = "") {
    const response = await fetch(`http://127.0.0.1:${server.address().port}`, { headers: { cookie } });
    assert.equal(await response.text(), `${expected}`);
    return response.headers.get("set-cookie")?.split(";")[0] ?? cookie;
  }
  const regular = await visit(1);
  const [kept] = await store.ids();

  return {
    async sessions(round) {
      await visit(round + 1, regular);
      const guest = await visit(2, await visit(1));
      const others = (await store.all()).filter(({ id }) => id !== kept);
      assert.deepEqual(others.map(({ visits }) => visits), [2]);
      assert.ok((await client.ttl(`sess:${others[0].id}`)) > 80000);
      await store.destroy(others[0].id);
      await visit(1, guest);
      await Promise.all((await store.ids()).filter((id) => id !== kept).map((id) => store.destroy(id)));
    },
  };
});
