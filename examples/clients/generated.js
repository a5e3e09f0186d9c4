// examples/kv through Api.js, which is generated from /v1/openapi.json: node generated.js URL
import { Api } from "./Api.js";

const token = process.env.MOONCLAVE_TOKEN;
const api = new Api({
  baseUrl: process.argv[2] ?? "http://127.0.0.1:9091",
  securityWorker: () => token && { headers: { Authorization: `Bearer ${token}` } },
});

await api.v1.put({ key: "fruit/apple", value: "red" });
await api.store.postStore({ key: "fruit/lime", value: "green" }); // a route of api.lua
const { data } = await api.v1.list({ prefix: "fruit/", limit: 10 });
for (const item of data) console.log(item.key, item.value);
await api.v1.delete({ key: "nothing" }).catch(({ status, error }) => console.log(status, error.error.code));
