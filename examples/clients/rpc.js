// examples/kv over MessagePack-RPC, with msgpack-rpc-lite: node rpc.js HOST:PORT
import { randomUUID } from "node:crypto";
import rpc from "msgpack-rpc-lite";

const [host, port] = (process.argv[2] ?? "127.0.0.1:5001").split(":");
const kv = new rpc.Client({ host, port });
const call = async (method, ...params) => (await kv.request(method, ...params))[0];
if (process.env.MOONCLAVE_TOKEN) await call("auth", process.env.MOONCLAVE_TOKEN);

await call("delete", { key: "nothing" }).catch((error) => console.log("rejected:", error.code));

const { tag } = await call("live/get", { key: "node-rpc" });
const once = { key: randomUUID() };
for (let i = 0; i < 2; i++) await call("append", { key: "node-rpc", value: "hello" }, once);
console.log("query:", (await call("get", { key: "node-rpc" })).value);
console.log("live:", (await call("live/get", { key: "node-rpc" }, { after: tag })).result.value);
kv.close();
