// usage: holder.mjs CLIENTS COUNT TTL_S URL...
// Holds many leases with the client in the folder CLIENTS, and prints what many.lua checks.
const [clients, count, ttl, ...addresses] = process.argv.slice(2);
const { connect } = await import(`${clients}/javascript/client.js`);

const client = connect({ addresses }), onLost = error => console.log("LOST", error.message);
let left = Number(count);
await Promise.all(Array.from({ length: 10 }, async () => {
  while (left-- > 0) await client.lease({ ttl: Number(ttl), onLost });
}));
console.log("GRANTED");
setInterval(() => {}, 3_600_000); // The process must stay, even if it loses all leases.
