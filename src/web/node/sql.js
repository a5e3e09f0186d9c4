// Ad hoc SELECTs on the app's SQL tables, which GET /v1/app lists. A statement may contain users' data, so it is not
// a part of the address. The tab's storage has the typed text and the statements that have run, because only that can
// be erased. An entry of the tab's history has the number of its statement.
import { $, badge, bytes, counted, h, millis, show } from "./dom.js";
import { ask, lacks } from "./http.js";
import { marked, storageKey } from "./session.js";

const SHOWN = 1000; // rows
const TYPED = storageKey("statement"), STATEMENTS = storageKey("statements");
let latest, ran; // `ran` is the statement whose result is shown

const cell = value => value === null ? h("td.soft", {}, "NULL")
  : h("td", {}, typeof value === "string" ? value : JSON.stringify(value));

async function select(body, options) {
  if (lacks("operate")) throw new Error(lacks("operate"));
  return ask("/v1/sql?timeout=55", { ...body, columns: true }, options);
}

const statements = () => JSON.parse(sessionStorage.getItem(STATEMENTS)) ?? [];
const current = () => statements()[history.state?.statement];

// Gives a statement to the current entry of the history, or to a new entry if that has one.
function remember(sql) {
  const all = [...new Set(statements()).add(sql)];
  history[current() ? "pushState" : "replaceState"](marked({ statement: all.indexOf(sql) }), "");
  sessionStorage.setItem(STATEMENTS, JSON.stringify(all));
}

async function run(sql) {
  const began = performance.now(), mine = latest = {};
  let result = { columns: [], rows: [] }, note;
  if (sql !== current()) remember(sql);
  ran = sql;
  show($("selected"), "Running…");
  try {
    result = await select({ sql });
    note = [counted(result.rows.length, "row"), result.rows.length > SHOWN && `, of which ${SHOWN} are shown`,
      `, ${millis(performance.now() - began)} `, badge("good", "Done")];
  } catch (error) {
    note = h("span.bad", {}, error.message);
  }
  if (latest !== mine) return;
  show($("selected"), note);
  show($("columns"), result.columns.map(name => h("th", {}, name)));
  show($("rows"), result.rows.slice(0, SHOWN).map(row => h("tr", {}, row.map(cell))));
}

// The node writes the CSV (src/node/server/http/csv.c), and the file is saved only after all of it has arrived.
async function download(sql) {
  const read = async response => [await response.blob(), Number(response.headers.get("moonclave-formulas"))];
  show($("selected"), "Running…");
  try {
    const { leader, node } = await ask("/v1/overview");
    const isImporting = (leader ?? node).health.problems.some(one => /^import(ing|_stopped)$/.test(one.code));
    const [file, formulas] = await select({ sql, hex_blobs: true }, { read });
    const href = URL.createObjectURL(file);
    h("a", { href, download: "result.csv" }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60000);
    show($("selected"), `Downloaded result.csv, ${bytes(file.size)}. `,
      formulas > 0 && `${counted(formulas, "cell")} got an apostrophe, so that a spreadsheet runs no formula. `,
      isImporting && h("span.warn", {}, "An import is unfinished, so the rows may be incomplete."));
  } catch (error) {
    show($("selected"), h("span.bad", {}, `Nothing was downloaded: ${error.message}`,
      error.error?.code === "too_large" && [". ", h("code", {}, "moonclave sql --csv"), " has no such limit."]));
  }
}

function type(text) {
  $("statement").value = text;
  $("statement").oninput();
}

// Shows the result that belongs to the current entry of the history. After a reload, the typed text stays.
function restore() {
  const sql = current();
  if (!sql || sql === ran) return;
  if (ran) type(sql);
  run(sql);
}

// Sorts in an order that the table has an index for, so that a large table is not scanned.
function showLast(table, { indexes, key }) {
  const order = (indexes.find(index => index[0] === "_index") ?? key).map(column => `"${column}" DESC`);
  type(`SELECT * FROM "${table}" ORDER BY ${order.join(", ")} LIMIT 50`);
  run($("statement").value);
}

export async function open(_, signal) {
  if (ran && !current()) remember(ran);
  restore();
  const app = await ask("/v1/app").catch(error => show($("selected"), h("span.bad", {}, error.message)));
  if (!app || signal.aborted) return;
  const tables = Object.keys(app.sql?.tables ?? {}).filter(name => !app.sql.tables[name].deletions);
  show($("declared"), tables.length === 0 && h("small", {}, "The app declares no SQL tables."),
    tables.map(name => h("button", { type: "button", "data-table": name }, name)));
  $("declared").onclick = event => {
    const { table } = event.target.dataset;
    if (table) showLast(table, app.sql.tables[table]);
  };
}

addEventListener("popstate", () => $("sql").hidden || restore());
$("statement").value = sessionStorage.getItem(TYPED) ?? "";
$("statement").oninput = () => sessionStorage.setItem(TYPED, $("statement").value);
$("statement").onkeydown = event => {
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) $("select").requestSubmit();
};
$("select").onsubmit = event => {
  event.preventDefault();
  (event.submitter === $("csv") ? download : run)($("statement").value);
};
