// The view "Events", and the newest events on the view "Now".

import { byId, h, show } from "./dom.js";
import { clock, duration } from "./format.js";
import { badge, card, empty } from "./parts.js";

const NEWEST = 5;
const KINDS = {
  election: ["info", "election"],
  "no leader": ["bad", "no leader"],
  move: ["plain", "move"],
  "new replica": ["plain", "move"],
  "dropped replica": ["plain", "move"],
  split: ["plain", "split"],
  database: ["plain", "database"],
  down: ["bad", "node"],
  paused: ["warn", "node"],
  stopped: ["warn", "node"],
  removed: ["warn", "node"],
};

function list(events, nowS) {
  if (!events) return empty("Asking the nodes…");
  return h("ol.events", events.map(({ at_s: atS, kind, text, why }) =>
    h("li", { "data-key": `${atS} ${kind}` },
      h("time", { title: new Date(atS * 1000).toLocaleString() }, clock(atS), " ",
        h("small", `${duration(Math.max(0, nowS - atS))} ago`)),
      badge(...(KINDS[kind] ?? ["good", "node"])),
      h("span", text, " ", why && h("small", `(${why})`)))));
}

export function newestEvents(now, past) {
  const more = past?.events.length > NEWEST && h("a", { href: "#events" }, "Show all");
  return card("Events", more, list(past?.events.slice(0, NEWEST), now.at_s));
}

export function showEvents(now, past) {
  show(byId("view-events"), card("Events", "Newest first, as the nodes remember them", list(past?.events, now.at_s)));
}
