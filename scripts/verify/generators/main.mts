// Calls the same apps as main.go, after it. tsc fails unless each line after @ts-expect-error has
// an error, which a value of the type `any` would not cause.
import * as nested from "./nested/client.js";
import * as template from "./template/client.js";
import * as warehouse from "./warehouse/client.js";

declare const process: { argv: string[] };
template.configure({ serverUrl: process.argv[2] });
warehouse.configure({ serverUrl: process.argv[3] });
nested.configure({ serverUrl: process.argv[4] });

const item: template.AddCommandResult = await template.add({ body: { name: "nut", count: 4 } });
const undeclared = await template.get_items_by_name({ path: { name: "nut" } });
console.log(item.count, JSON.stringify(undeclared));

const items = [{ sku: "n", count: 1 }];
const order = await warehouse.place({ body: { email: "ann", ref: "ts", items, due: null } });
const picked = await warehouse.pick({ body: {} });
console.log(order.status, picked?.ref, await warehouse.pick({ body: {} }));

const body = { id: 1, owner: null, rows: [{ id: 2 }], by_name: { a: [{ id: 3 }] } };
const echo = await nested.echo_query({ body });
console.log(echo.rows[0].id, echo.by_name.a[0].id, await nested.get_last_route());

export function mistakes() {
  // @ts-expect-error
  item.count.length;
  // @ts-expect-error
  picked.ref;
  // @ts-expect-error
  echo.by_name.a[0].name;
  // @ts-expect-error
  warehouse.place({ body: { email: "ann", ref: "ts", items: [{ sku: "n" }] } });
}
