// The view "Locks": sessions in jeopardy, then each lock with its queue.

import { askProtected } from "./api.js";
import { byId, h, show } from "./dom.js";
import { clock, count, duration, plural } from "./format.js";
import { badge, card, empty, note, table, userText } from "./parts.js";

const STATES = { holds: ["good", "holds"], waits: ["plain", "waits"], delays: ["warn", "lock-delay"] };

function doubts({ doubts: items, doubt_count: all }) {
  return all > 0 && card(`${plural(all, "session")} in jeopardy`,
    "Silent for two thirds of the timeout. A session that expires loses its locks.",
    table("Sessions in jeopardy", [
      ["Session", (it) => h("code", it.session)],
      ["Last heard at", (it) => it.node],
      ["Expires in", (it) => badge("warn", duration(it.left_s))],
      [">Timeout", (it) => duration(it.timeout_s)],
      [">Ephemeral znodes", (it) => count(it.ephemerals)],
    ], [{ items }], (it) => it.session));
}

function queues(locks) {
  const groups = locks.map(({ path, count: all, claims }) => {
    const remark = plural(all, "claim") + (all > claims.length ? `; the oldest ${claims.length}` : "");
    return { key: path, title: [userText(path), " ", h("small", remark)], items: claims };
  });
  return table("Locks", [
    ["State", (it) => [badge(...STATES[it.state]), " ", it.is_in_doubt && badge("warn", "in jeopardy")]],
    ["Who", (it) => (it.who ? userText(it.who) : "–")],
    ["Mode", (it) => (it.is_shared ? "shared" : "exclusive")],
    [">Asked", (it) => `${duration(it.since_s)} ago`],
    [">Generation", (it) => it.generation],
    ["Session", (it) => h("code", it.session || "–")],
    ["Node", (it) => it.node || "–"],
  ], groups, (it) => it.generation);
}

export async function showLocks() {
  const part = byId("locks-part").value;
  const seen = await askProtected("locks", { part });
  if (part !== byId("locks-part").value || seen.isLost) return; // the banner says since when
  show(byId("doubts"), seen.locks && doubts(seen));
  if (!seen.locks) return show(byId("locks-result"), seen.error && empty(seen.error));
  const remarks = [
    seen.count > seen.locks.length && `${seen.locks.length} of ${plural(seen.count, "lock")} are listed.`,
    seen.hidden > 0 && `ACLs hide ${plural(seen.hidden, "lock")}.`,
    seen.knows_doubts && !seen.doubt_count && "No session is in jeopardy.",
    `As of ${clock(seen.at_ms / 1000)}.`,
  ].filter(Boolean);
  show(byId("locks-result"), h("div.stack",
    !seen.knows_doubts && note("warn", "The leader is changing: sessions in jeopardy are not known."),
    seen.locks.length > 0 ? queues(seen.locks) : empty(part ? "No such lock is held." : "No lock is held."),
    h("p.soft", remarks.join(" "))));
}
