// A worker for the calls of examples/orders: node worker.mjs URL ...
import { connect, Rejection } from "moonclave";

const PAY = process.env.PAY_URL ?? "http://127.0.0.1:8000";

// A call may be repeated, so the payment service gets its key. Only a 402 proves that no money has moved: any other
// error is a failure, and is retried.
async function post(path, body, call) {
  const response = await fetch(PAY + path, {
    method: "POST",
    body: JSON.stringify(body),
    headers: { "content-type": "application/json", "idempotency-key": call.key },
    redirect: "error",
    signal: call.signal,
  });
  const text = await response.text();
  if (response.ok) return text;
  if (response.status === 402) throw new Rejection("payment_rejected");
  const error = new Error(`the payment service responded with ${response.status}`);
  error.status = response.status; // tells an outage from a bug
  error.retry_after_ms = 1000 * Number(response.headers.get("retry-after"));
  throw error;
}

const worker = connect({ addresses: process.argv.slice(2) }).worker({
  async charge(order, call) {
    const payment = JSON.parse(await post("/charges", order, call));
    if (!payment.receipt) throw new Error("the response has no receipt");
    return payment;
  },
  // A charge whose outcome is unknown has no result, and is refunded by its key.
  async refund(charge, call) {
    await post("/refunds", charge.result ?? { key: charge.key }, call);
  },
});
process.on("SIGTERM", worker.stop);
await worker.run();
