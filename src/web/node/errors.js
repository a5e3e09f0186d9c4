// The recent errors of all nodes (GET /v1/errors). The parts of the address are the kind and name of a call, whose
// errors come first. The section asks only on demand, because every request is recorded as an audit event.
import { $, badge, facts, h, moment, number, show } from "./dom.js";
import { ask, lacks } from "./http.js";

function card(error, isOpen) {
  const { calls, file, line, message, traceback, request_id } = error;
  return h("div.card.padded", {},
    h("div.row", {}, h("h2", {}, file ? `${file}:${line}` : "Unknown line"),
      calls.map(call => h("span", {}, badge("soft", call.kind), " ", h("code", {}, call.name)))),
    h("code.bad", {}, message),
    h("dl", {}, facts({
      Count: number(error.count), First: moment(error.first_ms), Last: moment(error.last_ms),
      App: [error.app_version != null && `version ${error.app_version}, `,
        error.app_hash?.slice(0, 8) ?? "version unknown"],
      Nodes: error.nodes.join(", "), ...request_id && { "Request id": h("code", {}, request_id) },
    })),
    traceback && h("details", { open: isOpen }, h("summary.soft", {}, "Traceback"), h("pre", {}, traceback)));
}

export async function open([kind, name], signal) {
  $("reload").onclick = () => open([kind, name], signal);
  show($("recent"));
  show($("errors-note"), lacks("operate") || "Asking all nodes…");
  if (lacks("operate")) return;
  const report = await ask("/v1/errors").catch(error => show($("errors-note"), h("span.bad", {}, error.message)));
  if (!report || signal.aborted) return;
  // The name of a route may be followed by that of an operation. A SELECT is a query.
  const isChosen = error => error.calls.some(call =>
    `${name} `.startsWith(`${call.name} `) && call.kind.replace("select", "query") === kind);
  const { errors, unanswered, dropped } = report;
  show($("errors-note"), `${errors.length > 0 ? "Counted" : "No errors"} since ${moment(report.since_ms)}. `,
    name && !errors.some(isChosen) && `No error is recorded under ${name} itself. `,
    h("span.warn", {}, unanswered.length > 0 && `No answer from ${unanswered.join(", ")}. `,
      dropped > 0 && `${number(dropped)} more are no longer kept.`));
  show($("recent"), errors.sort((a, b) => isChosen(b) - isChosen(a)).map((error, i) => card(error, i === 0)));
}
