// The state, one page of one table at a time. The parts of the address are the table's keys, as JSON. Its
// parameters are the `prefix`, and `after` and `before` for each page that Next has led to: the last key of the
// previous page, and the number of keys up to that one.
import { $, bytes, coloured, counted, go, h, link, number, offer, show, suffix } from "./dom.js";
import { ask, lacks, parse } from "./http.js";

const FOLDED = 160; // characters
let path;

// Quotes tell the key "1" from 1, and show blanks and control characters.
const named = key => typeof key === "string" && /^[\p{L}_/][^\s\p{C}]*$/u.test(key) ? key : JSON.stringify(key);

function row(item) {
  const isTable = "count" in item, text = JSON.stringify(item.value, null, 1)?.replace(/\n */g, " ");
  const href = link("state", ...path, JSON.stringify(item.key));
  return h("tr", {}, h("td", {}, isTable ? h("a", { href }, named(item.key)) : named(item.key)),
    h("td", {}, !text ? h("span.soft", {}, `table with ${counted(item.count, "key")}`)
      : text.length <= FOLDED ? coloured(text) : h("details", {}, h("summary", {}, text.slice(0, 60), "…"), text),
    item.bytes && h("small", {}, `only the start of ${bytes(item.bytes)}`)),
    h("td.number", {}, isTable && bytes(item.size)));
}

export async function open(parts, signal, parameters) {
  path = parts;
  const prefix = $("find").elements.prefix.value = parameters.get("prefix") ?? "";
  const trail = [...parameters].filter(([name]) => name !== "prefix");
  const address = pages => link("state", ...parts) + suffix([["prefix", prefix], ...pages]);
  const after = parameters.getAll("after").at(-1), before = Number(parameters.getAll("before").at(-1)) || 0;
  let page = { items: [] }, note;
  try {
    show($("path"), h("a", { href: link("state") }, "state"),
      path.map((part, i) => [" / ", h("a", { href: link("state", ...path.slice(0, i + 1)) }, named(parse(part)))]));
    if (lacks("operate")) throw new Error(lacks("operate"));
    page = await ask("/v1/state", { path: path.map(parse), after: after && parse(after), prefix });
    note = (page.items.length > 0 ? `${number(before + 1)}–${number(before + page.items.length)}` : "None") +
      `${prefix ? " with this prefix," : ""} of ${counted(page.count, "key")}, at index ${number(page.index)}`;
  } catch (error) {
    note = h("span.bad", {}, error.message);
  }
  if (signal.aborted) return;
  if ($("items").contains(document.activeElement)) $("path").focus();
  show($("range"), note);
  show($("items"), page.items.map(row));
  offer($("previous"), trail.length > 0 && address(trail.slice(0, -2)));
  offer($("next"), page.more &&
    address([...trail, ["after", JSON.stringify(page.items.at(-1).key)], ["before", before + page.items.length]]));
}

$("find").onsubmit = event => {
  event.preventDefault();
  go(link("state", ...path) + suffix([...new FormData(event.target)]));
};
