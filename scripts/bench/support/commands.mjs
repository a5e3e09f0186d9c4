// Prints the microseconds of processor time that all threads of Node.js take for one command. See ../clients.lua.
import assert from "node:assert/strict";
import http from "node:http";
import { pathToFileURL } from "node:url";

const [clients, sender, port, count] = process.argv.slice(2);
const { connect } = await import(pathToFileURL(`${clients}/javascript/client.js`));
const client = connect({ addresses: `127.0.0.1:${port}` });

const bare = args => new Promise((resolve, reject) => {
  const headers = { "content-type": "application/json", "idempotency-key": crypto.randomUUID() };
  http.request({ host: "127.0.0.1", port, method: "POST", path: "/v1/command/put", headers }, response => {
    let text = "";
    response.setEncoding("utf8").on("data", piece => text += piece).on("end", () => resolve(JSON.parse(text)));
  }).on("error", reject).end(JSON.stringify(args));
});
const put = { "node:http": bare, client: args => client.command("put", args) }[sender];

async function measure() {
  const before = process.cpuUsage();
  for (let i = 0; i < count; i++) assert.ok((await put({ key: "key", value: "v".repeat(256) })).revision);
  const { user, system } = process.cpuUsage(before);
  return (user + system) / count;
}

await measure(); // the warm-up
console.log(String(await measure()));
