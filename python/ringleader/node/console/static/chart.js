// A line chart of the last hour at most.

import { h } from "./dom.js";
import { clock, duration } from "./format.js";

const SPAN_MIN_S = 30;
/** Samples further apart are not joined: no node recorded anything in between. */
const GAP_S = 35;

/** The next round number whose half is round, too. */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 4, 6, 10].map((it) => it * power).find((it) => it >= value);
}

/** The unbroken runs of one field. */
function runs(history, field) {
  const found = [];
  history.forEach((sample, at) => {
    if (sample[field] == null) return;
    const before = history[at - 1];
    if (before?.[field] == null || sample.at_s - before.at_s > GAP_S) found.push([]);
    found.at(-1).push(sample);
  });
  return found;
}

/** `series` is `[[label, field of a sample], ...]`.  The scale goes at least to `least`.  `none` stands for no figures. */
export function chart(title, history, series, { format, tick = format, least, none }) {
  const last = history.at(-1);
  const span = Math.max(SPAN_MIN_S, last.at_s - history[0].at_s);
  const peak = Math.max(0, ...series.flatMap(([, field]) => history.map((it) => it[field] ?? 0)));
  const top = ceiling(Math.max(least, peak));
  const x = (sample) => (100 - (100 * (last.at_s - sample.at_s)) / span).toFixed(2);
  const paths = series.map(([, field], at) =>
    runs(history, field).map((run) => {
      const line = `M${run.map((it) => `${x(it)},${(100 - (100 * it[field]) / top).toFixed(1)}`).join(" ")}h0`;
      const area = at === 0 && h("path.area.series-0", { d: `${line}V100H${x(run[0])}z` });
      return [area, h(`path.series-${at}.${run.length === 1 ? "dot" : ""}`, { d: line })];
    }));
  const isNone = none && last[series[0][1]] == null;
  const legend = series.map(([label, field], at) =>
    h("span.big", !isNone && format(last[field]), " ",
      h("small", series.length > 1 && h(`span.swatch.series-${at}`), label)));
  const words = `${title}: at most ${format(peak)} in the last ${duration(span)}`;
  const times = [span, span / 2].map((ago) => h("span", clock(last.at_s - ago, span < 600)));
  return h("figure.card.chart",
    h("figcaption", title),
    h("div.legend", isNone && h("span.big", h("small", none)), legend),
    h("div.plot", { role: "img", "aria-label": words },
      h("div.axis.y", h("span", tick(top)), h("span", tick(top / 2)), h("span", "0")),
      h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
        h("path.grid", { d: "M0,0H100M0,50H100M0,100H100" }), paths),
      h("div.axis.x", times, h("span", "now"))));
}
