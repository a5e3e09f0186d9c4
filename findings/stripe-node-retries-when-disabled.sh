#!/bin/sh
# stripe 23.4.0 (npm) sends a charge again after a closed connection, even with maxNetworkRetries: 0.
# The caller sees only the answer to the second request, so a rejection does not prove that the first
# one had no effect. See https://github.com/stripe/stripe-node/issues/2808.
#
#   2 requests, and the caller sees StripeAuthenticationError
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --ignore-scripts stripe@23.4.0
cat >show.mjs <<'JS'
import { once } from "node:events";
import { createServer } from "node:http";
import Stripe from "stripe";

let requests = 0;
const server = createServer(async (request, response) => {
  await once(request.resume(), "end");
  if (++requests === 1) request.socket.destroy();
  else response.writeHead(401).end('{"error":{"message":"expired"}}');
});
await once(server.listen(0, "127.0.0.1"), "listening");

const { port } = server.address();
const stripe = new Stripe("unused", { host: "127.0.0.1", port, protocol: "http", maxNetworkRetries: 0 });
const error = await stripe.charges.create({ amount: 1 }).catch((error) => error);
console.log(`${requests} requests, and the caller sees ${error.type}`);
process.exit();
JS
node show.mjs | tee output
grep -qx '2 requests, and the caller sees StripeAuthenticationError' output
