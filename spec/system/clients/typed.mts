// Uses the types that typed_spec.lua generates. tsc must reject exactly the lines marked as wrong.
import { connect, type Client } from "moonclave";
import type { App as Odd } from "./odd.js";
import type { App } from "./warehouse.js";

const client = connect<App>({ addresses: "127.0.0.1:9091" });
const order = await client.command("place", { email: "a", ref: "r", items: [{ sku: "t", count: 2n }] }, { key: "k" });
const status: "new" | "picked" | "shipped" = order.status;
(await client.command("pick"))?.id.toFixed();
(await client.query("shelf", { location: "A1" }, { consistency: "stale" }))[0].count.toFixed();
client.live("search", { text: "tea" }, rows => rows[0].name.trim());
(await client.lock("leader")).token.toFixed();

client.command("regster", { email: "a" }); // wrong: misspelled
client.command("register", { email: 5 }); // wrong: not a string
client.command("register", { email: "a", name: "b" }); // wrong: no such argument
client.command("register"); // wrong: the argument is required
client.command("pick", { id: 1 }); // wrong: takes nothing
client.command("place", { email: "a", ref: "r", items: [{ sku: "t" }] }); // wrong: no count
client.command("shipped", { id: 1 }); // wrong: internal
client.query("pick"); // wrong: a command
client.live("shelf", {}, () => {}); // wrong: no location
client.feed("shelf", { location: "A1" }); // wrong: not a feed
order.state; // wrong: no such field
(await client.command("pick")).id; // wrong: may be null
(await client.command("register", { email: "a" })).id; // wrong: unknown

const odd = connect<Odd>();
odd.command("free", [1, "a"]);
odd.command("a.b", { from: 'x"\n', "a-b": null });
odd.command("a_b", { n: 4611686018427387904n });
for await (const { row } of odd.feed("2news", { least: 1 }, { cursor: null })) row.n.toFixed();
const [news] = await odd.query("2news");
news.tags[0].trim() + news.grid.a[0].toFixed();
news.tags.trim(); // wrong: a document is not text
odd.command("a.b", { from: "z" }); // wrong: not a choice
odd.feed("2news", { index: 1 }); // wrong: belongs to the cursor

const untyped: Client = connect();
const inferred: ReturnType<typeof connect> = untyped;
(await inferred.command("anything", 1)).field;
