// usage: worker.mjs NAME URL
// Holds a lease, a lock and a job until the process is killed, and prints what overload.lua checks.
import { connect } from "../../../src/clients/javascript/client.js";

const [name, address] = process.argv.slice(2), ttl = 5;
const client = connect({ addresses: [address] });
const onLost = error => console.log("LOST", error.message);
await client.lease({ ttl, onLost });
await client.lock(name, { ttl, onLost });

function job(_, call) {
  call.signal.addEventListener("abort", () => console.log("LOST the job", call.id));
  console.log("GRANTED");
  return new Promise(() => {});
}

await client.worker({ job }, { module: "jobs", concurrency: 1, lease: ttl }).run();
