// What the programs of clients_spec.lua share. Each is started as `node PROGRAM.js PORT [PACKAGE]`.
const { setTimeout: sleep } = require("node:timers/promises");

exports.address = { host: "127.0.0.1", port: Number(process.argv[2]) };
exports.library = process.argv[3];

// `prepare` connects, and returns named scenarios. All of them run at once, round after round without a pause, so each
// election falls into a round. The last round begins after SIGTERM. Any error ends the program.
exports.run = async (prepare) => {
  let stopping = false;
  process.on("SIGTERM", () => (stopping = true));
  const loops = Object.values(await prepare()).map(async (scenario) => {
    for (let round = 1, last = false; !last; round++) {
      last = stopping;
      await scenario(round);
    }
  });
  console.log("working");
  await Promise.all(loops);
  process.stdout.write("passed\n", () => process.exit(0));
};

// Makes a broken connection an error, which the library would otherwise hide by reconnecting.
exports.unbroken = (client) => {
  for (const event of ["error", "reconnecting", "end"]) {
    client.on(event, (detail) => {
      throw new Error(`the connection had the event "${event}"`, { cause: detail });
    });
  }
  return client;
};

exports.until = async (condition) => {
  while (!(await condition())) await sleep(10);
};

// Returns `count` consecutive numbers.
exports.numbers = (count, first = 1) => Array.from({ length: count }, (_, i) => first + i);
