// The tables of replicated objects: the class on each member, and the calls of its methods.

import { count, ms } from "./format.js";
import { card, empty, table } from "./parts.js";

/** More members than this get no columns of their own. */
const COLUMNS_MAX = 7;

export function objectCards({ objects: { members, methods }, nodes }) {
  const total = (it) => Object.values(it.calls).reduce((sum, calls) => sum + calls, 0);
  const own = (cell) => (it) => (Object.hasOwn(members, it.name) ? cell(members[it.name]) : "–");
  const names = Object.keys(members);
  const calls = names.length > COLUMNS_MAX
    ? [[">Calls on all replicas", (it) => count(total(it))]]
    : names.map((name) => [`>Calls on ${name}`, (it) => count(Object.hasOwn(it.calls, name) ? it.calls[name] : 0)]);
  return [
    card("Replicated objects", "", table("Members", [
      ["Member", (it) => it.name],
      ["Started with the class", own((it) => it.newest)],
      ["Active version", own((it) => it.active.join(", ") || "–")],
      [">Objects", own((it) => count(it.objects))],
      [">Client sessions", own((it) => count(it.sessions))],
      [">Pending calls", own((it) => count(it.pending))],
    ], [{ items: nodes }], (it) => it.name)),
    card("Calls", "Since each member started. A method runs on one member. Under replay, a command runs on all.",
      methods.length === 0 ? empty("No method has been called.") : table("Calls", [
        ["Method", (it) => it.name],
        ...calls,
        [">Errors", (it) => count(it.errors)],
        [">Mean time", (it) => ms(total(it) ? (1000 * it.seconds) / total(it) : null)],
      ], [{ items: methods }], (it) => it.name)),
  ];
}
