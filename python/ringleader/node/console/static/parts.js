// What the views are made of.  A tone is a class of theme.css.

import { h } from "./dom.js";
import { bytes } from "./format.js";

export const badge = (tone, words) => h(`span.badge.${tone}`, words);
export const note = (tone, words) => h(`p.note.${tone}`, words);
export const empty = (words) => h("p.empty", words);
/** The node's own words, with its `commands` as code. */
export const prose = (words) => words.split("`").map((part, at) => (at % 2 ? h("code", part) : part));
export const userText = (text) => h("code.user", text);

export function card(title, remark, ...content) {
  const heading = h("h2", title, " ", remark && h("small", remark));
  return h("section.card", { "aria-label": title, "data-key": title }, heading, content);
}

export function tile(label, value, unit, remark, tone = "") {
  const figure = h(`dd.big.${tone}`, value, " ", unit && h("small", unit));
  return h("div.card.tile", h("dt", label), figure, h("dd.soft", remark));
}

export function bar(label, value, max, tone = "") {
  return h(`progress.${tone}`, { value, max: max || 1, "aria-label": label });
}

/** Data gets a warning from 80 % of its limit on. */
export const memoryTone = (part, badFrom = 1) => (part >= badFrom ? "bad" : part >= 0.8 ? "warn" : "");

/** Bytes against their limit, which is 0 if there is none. */
export function usage(label, used, limit, badFrom) {
  if (used == null) return "–";
  if (!limit) return [bytes(used), " ", limit === 0 && h("small", "(no limit)")];
  const tone = memoryTone(used / limit, badFrom);
  return [bar(label, used, limit, tone), h(`span.amount.${tone}`, `${bytes(used)} of ${bytes(limit)}`)];
}

/**
 * A column is `[title, cell of an item]`; a title that begins with ">" is of numbers.  The first
 * column names its row.  A group is `{key, title, items}`; only `items` is needed.
 */
export function table(label, columns, groups, keyOf) {
  const kind = (title) => (title.startsWith(">") ? "number" : "");
  const head = columns.map(([title]) => h(`th.${kind(title)}`, { scope: "col" }, title.replace(">", "")));
  const row = (item) =>
    h("tr", { "data-key": keyOf(item) }, columns.map(([title, cell], at) =>
      at ? h(`td.${kind(title)}`, cell(item)) : h("th", { scope: "row" }, cell(item))));
  const body = ({ key = "", title, items }) =>
    h("tbody", { "data-key": key },
      title && h("tr", h("th", { scope: "rowgroup", colspan: columns.length }, title)),
      items.map(row));
  // It takes the focus, so that the keyboard can scroll it.
  return h("div.scroll", { tabindex: 0, role: "group", "aria-label": label, "data-key": label },
    h("table", h("thead", h("tr", head)), groups.map(body)));
}

/** A shard's nodes, with the leader, those that do not answer, and those with `faults` marked. */
export function replicas(names, leader, nodes, faults = {}) {
  return names.map((name) => {
    const isAlive = nodes.find((node) => node.name === name)?.alive ?? true;
    if (!isAlive) return h("span.chip.bad", h("s", name), h("span.unseen", " (no answer) "));
    if (Object.hasOwn(faults, name)) return h("span.chip.bad", name === leader && "★ ", `${name}: ${faults[name]} `);
    if (name !== leader) return h("span.chip.plain", name, " ");
    return h("span.chip.info", h("span", { "aria-hidden": true }, "★ "), name, h("span.unseen", " (leader) "));
  });
}
