// Lines over the last minutes, with a mark at each election.
import { clock, h, show } from "./dom.js";

export const SPAN_MS = 300000;
const GAP_MS = 5000, LEFT = 64, TOP = 18, BOTTOM = 134;

// A line is broken where samples are missing.
function runs(samples) {
  const all = [];
  samples.forEach((sample, i) => {
    if (i === 0 || sample.time_ms - samples[i - 1].time_ms > GAP_MS) all.push([]);
    all.at(-1).push(sample);
  });
  return all;
}

// series: [{ name, tone, of(sample) }]. The legend has the sample under the pointer, or the newest.
export function chart(card, { title, samples, series, format, marks, now, span, empty }) {
  const right = card.clientWidth - 16;
  samples = samples.filter(sample => sample.time_ms >= now - span);
  const peak = Math.max(1, ...series.flatMap(line => samples.map(line.of)));
  const top = [1, 2, 3, 4, 6, 8, 10].map(step => step * 10 ** Math.floor(Math.log10(peak))).find(top => top >= peak);
  const x = ({ time_ms }) => right - Math.max(0, now - time_ms) / span * (right - LEFT);
  const y = value => BOTTOM - value / top * (BOTTOM - TOP);
  const label = (x, y, anchor, text) => h("text", { x, y, "text-anchor": anchor }, text);
  const upright = at => h("path.mark", { d: `M${x(at)},${TOP - 4}V${BOTTOM}` });

  function draw() {
    const away = sample => Math.abs(x(sample) - card.pointer);
    const pointed = samples.filter(sample => away(sample) < 20).sort((a, b) => away(a) - away(b))[0];
    const shown = pointed ?? samples.findLast(sample => now - sample.time_ms < GAP_MS);
    show(card,
      h("div.head", {}, h("h2", {}, title), h("div.row", {}, pointed && h("time", {}, clock(pointed.time_ms)),
        series.map(({ name, tone, of }) => h(`span.${tone}`, {}, `${name} `, h("b", {}, format(shown && of(shown))))))),
      h("svg.chart", { role: "img", "aria-label": `${title} over the last minutes` },
        [0, top / 2, top].map(value => [h("path.grid", { d: `M${LEFT},${y(value) + .5}H${right}` }),
          samples.length > 0 && label(LEFT - 8, y(value) + 4, "end", value && format(value))]),
        label(LEFT, BOTTOM + 18, "start", `${span / 60000} min ago`), label(right, BOTTOM + 18, "end", "now"),
        samples.length === 0 && label((LEFT + right) / 2, y(top * .7), "middle", empty),
        series.map(({ tone, of }) => runs(samples).map(run => {
          const d = "M" + run.map(sample => `${x(sample)},${y(of(sample))}`).join("L");
          return [h(`path.area.${tone}`, { d: `${d}V${BOTTOM}H${x(run[0])}` }),
            h(`path.line.${tone}`, { d: run.length > 1 ? d : `${d}m-2,0h4` })];
        })),
        marks.filter(mark => x(mark) >= LEFT).map((mark, i) => [upright(mark),
          (i === 0 || x(marks[i - 1]) - x(mark) > 60) && label(x(mark), TOP - 8, "end", `${mark.leader} leads`)]),
        pointed && upright(pointed)));
  }
  card.onpointermove = card.onpointerleave = event => {
    card.pointer = event.type === "pointermove" ? event.clientX - card.getBoundingClientRect().left : NaN;
    draw();
  };
  draw();
}
