// The view "Where is my key?".

import { askProtected, encode } from "./api.js";
import { byId, h, show } from "./dom.js";
import { bytes, clock, duration, ms, plural } from "./format.js";
import { empty, note, prose, replicas, tile, userText } from "./parts.js";

/** A node reads 32 KiB of headers, and the key is in one of them. */
const ENCODED_MAX = 24000;
let asked = 0;
/** The nodes and leaders at the time of the result that is shown, if there is one. */
let shown = null;
/** Whether the last search got no result because of the node that serves the page. */
let isUnanswered = false;

const situation = (now) => now && [now.outlook.stopped, now.nodes.map((node) => [node.name, node.alive, node.leads, node.databases_led])].join();

function content(key, found) {
  if (found.trouble) return note("bad", [userText(key), ` cannot be read now: ${found.trouble}`]);
  if (found.type === "none") return h("p", userText(key), ` does not exist in database ${found.database}. This is where it would be.`);
  const size = found.type === "hash" ? plural(found.fields, "field") : found.bytes != null && bytes(found.bytes);
  const end = found.ttl_ms >= 0 ? `expires in ${duration(found.ttl_ms / 1000)}` : "does not expire";
  return [
    h("p", userText(key), ` is a ${found.type}${size ? ` of ${size}` : ""}, and ${end}.`),
    found.value && h("pre.user", found.value),
  ];
}

/** Offer the databases that exist.  With database 0 alone, there is no choice. */
export function listDatabases({ databases }) {
  const numbers = [0, ...databases.map((it) => it.number)];
  byId("key-db").parentNode.hidden = databases.length === 0;
  show(byId("key-db"), numbers.map((value) => h("option", { value, "data-key": value }, value)));
}

/** Show no result, also none that is under way. */
export function forgetKey(...instead) {
  [asked, shown, isUnanswered] = [asked + 1, null, false];
  show(byId("key-result"), instead);
}

export function findKey(now) {
  const key = byId("key-name").value;
  if (!key) return forgetKey(empty("Enter a key."));
  if (encode(key).length > ENCODED_MAX) {
    return forgetKey(note("bad", prose("This key is too long for the console. Use `redis-cli`.")));
  }
  forgetKey(empty("Searching…"));
  return lookUp(key, now);
}

/** The node has answered another question, so the next `refreshKey` repeats a search that it has missed. */
export function retryKey() {
  if (isUnanswered) shown = "unanswered";
}

/** Ask again once a node or a leader has changed. */
export function refreshKey(now) {
  if (shown && shown !== situation(now)) findKey(now);
}

async function lookUp(key, now) {
  const number = asked;
  const found = await askProtected("key", { key, db: byId("key-db").value });
  if (number !== asked) return;
  shown = found.access ? null : situation(now);
  isUnanswered = found.isLost || found.access?.state === "later";
  if (found.access || found.error) return show(byId("key-result"), found.error && note("bad", found.error));
  const nodes = now?.nodes ?? [];
  const dc = nodes.find((node) => node.name === found.leader)?.dc;
  show(byId("key-result"), h("div.stack",
    h("dl.row.tiles",
      found.database === 0 && tile("Slot", found.slot, "", "of 0–16383"),
      tile(found.database ? "Database" : "Shard", found.database || found.shard, "", replicas(found.replicas, found.leader, nodes)),
      tile("Leader", found.leader ?? "none", "", dc && `in ${dc}`, found.leader ? "" : "bad"),
      tile("Time", ms(found.took_ms), "", `one linearizable read${now ? ` from ${now.node}` : ""}`)),
    content(key, found),
    h("p.soft", `As of ${clock(found.at_s)}.`)));
}
