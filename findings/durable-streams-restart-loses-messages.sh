#!/bin/sh
# @durable-streams/client 0.2.7 silently loses messages if a program restarts a producer with the same
# id and `autoClaim`. The producer claims a new epoch only if the server has a higher one. After the
# first run both have the epoch 0, so the protocol's reference server takes the second run's first
# batches for duplicates, and the client reports no error.
#
#   sent: a1 a2 b1 b2 b3
#   stored: a1 a2 b3
#   errors: 0
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --ignore-scripts \
    @durable-streams/client@0.2.7 @durable-streams/server@0.3.7
cat >show.mjs <<'JS'
import { DurableStream, IdempotentProducer, stream } from "@durable-streams/client";
import { DurableStreamTestServer } from "@durable-streams/server";

const server = new DurableStreamTestServer({ port: 0 });
const url = (await server.start()) + "/log";
const handle = await DurableStream.create({ url, contentType: "application/json" });
const runs = [["a1", "a2"], ["b1", "b2", "b3"]];
let errors = 0;
for (const messages of runs) {
  const producer = new IdempotentProducer(handle, "p", { autoClaim: true, onError: () => errors++ });
  for (const message of messages) {
    producer.append(JSON.stringify(message));
    await producer.flush();
  }
}
console.log("sent:", ...runs.flat());
console.log("stored:", ...(await (await stream({ url, live: false })).json()));
console.log("errors:", errors);
await server.stop();
JS
node show.mjs | tee output
grep -qx 'stored: a1 a2 b3' output
grep -qx 'errors: 0' output
