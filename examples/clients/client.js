// A client of examples/kv with only Node 18 or newer: node client.js URL ...
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

// An error that a node has sent. It has a `code`.
const failure = (error) => Object.assign(new Error(error.message), error);

class Client {
  constructor(nodes, token) {
    this.nodes = nodes;
    this.current = 0;
    this.headers = { "Content-Type": "application/json", ...(token && { Authorization: `Bearer ${token}` }) };
  }

  // All attempts have the same key, so the command is done once.
  command(name, args) {
    return this.#post(`command/${name}`, args, { "Idempotency-Key": randomUUID() });
  }

  query(name, args) {
    return this.#post(`query/${name}`, args);
  }

  // Yields the query's result, and then each new one.
  async *live(name, args) {
    for (let tag = ""; ; ) {
      const answer = await this.query(`${name}?wait=5s&after=${tag}`, args);
      tag = answer.tag;
      if (answer.error) throw failure(answer.error);
      if (answer.changed) yield answer.result;
    }
  }

  async #post(path, args, headers) {
    const request = { method: "POST", body: JSON.stringify(args), headers: { ...this.headers, ...headers } };
    const deadline = performance.now() + 30_000;
    let response, answer, cause;
    while (performance.now() < deadline) {
      const node = this.current;
      try {
        response = await fetch(`${this.nodes[node]}/v1/${path}`, { ...request, signal: AbortSignal.timeout(12_000) });
        answer = await response.json();
        const overloaded = response.status === 429 && answer.error.code === "overloaded";
        if (overloaded || [502, 503, 504].includes(response.status)) throw failure(answer.error);
      } catch (error) {
        cause = error;
        this.current = (node + 1) % this.nodes.length;
        await sleep(100);
        continue;
      }
      if (!response.ok) throw failure(answer.error);
      return answer;
    }
    throw new Error("no outcome in 30 s; a command may have been done", { cause });
  }
}

const nodes = process.argv.slice(2);
const kv = new Client(nodes.length > 0 ? nodes : ["http://127.0.0.1:9091"], process.env.MOONCLAVE_TOKEN);
await kv.command("append", { key: "node", value: "hello" });
console.log("query:", (await kv.query("get", { key: "node" })).value);

for await (const item of kv.live("get", { key: "node" })) {
  console.log("live:", item.value);
  if (item.value.endsWith("world")) break;
  await kv.command("append", { key: "node", value: " world" });
}

await kv.command("delete", { key: "nothing" }).catch((error) => console.log("rejected:", error.code));
