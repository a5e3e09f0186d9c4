// Runs the task of ../../support/libraries.lua, and prints its processor seconds.
import assert from "node:assert";
import { readFileSync } from "node:fs";
import http from "node:http";
import process from "node:process";

const task = JSON.parse(readFileSync(process.argv[2], "utf8"));
const address = `http://127.0.0.1:${task.port}`;
const { connect } = await import(`${task.tree}/src/clients/javascript/client.js`);
const client = connect({ addresses: [address] });

/** @type {(kind: string, name: string, args: unknown) => Promise<any>} */
async function call(kind, name, args) {
  if (task.library) return client[kind](name, args);
  const options = { method: "POST", host: "127.0.0.1", port: task.port, path: `/v1/${kind}/${name}` };
  return JSON.parse(await new Promise((resolve, reject) => {
    http.request(options, response => {
      let text = "";
      response.setEncoding("utf8").on("data", piece => text += piece).on("end", () => resolve(text));
    }).on("error", reject).end(JSON.stringify(args));
  }));
}

/** @returns {Promise<number>} the number of records */
async function operate() {
  if (task.operation === "put") return call("command", "put", task.arguments);
  if (task.operation === "get" || !task.library) {
    return (await call("query", "get", { key: "k" })).length;
  }
  return new Promise((resolve) => {
    const stop = client.live("get", { key: "k" }, (/** @type {unknown[]} */ result) => {
      stop();
      resolve(result.length);
    });
  });
}

/** @param {number} count */
async function run(count) {
  for (let i = 0; i < count; i++) {
    assert.equal(await operate(), task.arguments.value.length);
  }
}

await run(task.count); // The compiler warms up.
const began = process.cpuUsage();
await run(task.count);
const { user, system } = process.cpuUsage(began);
process.stdout.write(`${(user + system) / 1e6}`, () => process.exit());
