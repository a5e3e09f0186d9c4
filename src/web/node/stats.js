// The app on the first screen: its busiest commands, queries and routes, and its largest tables (GET /v1/app/stats).
import { $, bytes, h, link, micros, number, short, show } from "./dom.js";

const ROWS = 8;
const RECENT_MS = 10000; // rates and the order are those of this time
let history = [], latest, all = false;

const key = call => `${call.kind} ${call.name}`;

export function update(stats, status) {
  const now = { at: performance.now(), calls: new Map(stats.calls.map(call => [key(call), call])) };
  history = [...history.filter(old => old.at > now.at - RECENT_MS), now];
  const seconds = (now.at - history[0].at) / 1000;
  const calls = stats.calls.map(call => {
    const old = history[0].calls.get(key(call)), known = seconds > 0 && old?.calls <= call.calls;
    const rate = known ? (call.calls - old.calls) / seconds : 0;
    return { ...call, rate, recent: known ? call.time_us - old.time_us : 0 };
  }).sort((a, b) => b.recent - a.recent || b.time_us - a.time_us);
  latest = { calls, tables: stats.tables.sort((a, b) => b.bytes - a.bytes), status };
  draw();
}

function callRow(call) {
  const { kind, name, calls, errors } = call, cell = (classes, text) => h(`td.number${classes}`, {}, text);
  return h("tr", {},
    h("td", {}, kind === "route" ? name : h("a", { href: link("app", kind, name) }, name), h("small", {}, ` ${kind}`)),
    cell("", short(calls)), cell(".wide", short(call.rate)), cell(errors > 0 ? ".bad" : "", short(errors)),
    cell(".wide", short(call.rejections)), cell("", micros(calls > 0 ? call.time_us / calls : null)),
    cell(".wide", micros(calls > 0 ? call.longest_us : null)));
}

const tableRow = table => h("tr", {},
  h("td", {}, h("a", { href: link("state", JSON.stringify(table.name)) }, table.name)),
  h("td.number", {}, number(table.keys)), h("td.number", {}, bytes(table.bytes)));

function draw() {
  const { calls, tables, status } = latest, shown = rows => all ? rows : rows.slice(0, ROWS);
  show($("counted"), `on ${status.id}, the busiest first`);
  show($("calls"), shown(calls).map(callRow));
  show($("tables"), shown(tables).map(tableRow));
  $("all").hidden = calls.length <= ROWS && tables.length <= ROWS;
  show($("all"), all ? "Show fewer" : "Show all");
}

$("all").onclick = () => {
  all = !all;
  draw();
};
