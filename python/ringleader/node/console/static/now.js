// The view "Now": totals, charts, nodes, the newest events, databases or objects, and shards.

import { chart } from "./chart.js";
import { byId, h, show } from "./dom.js";
import { newestEvents } from "./events.js";
import { bytes, clock, compact, count, losses, ms, percent, plural } from "./format.js";
import { addressCard, nodeCard, resourceCard, roundTripCard } from "./nodes.js";
import { objectCards } from "./objects.js";
import { badge, card, memoryTone, note, replicas, table, tile, usage } from "./parts.js";

const SHARD_STATES = {
  whole: ["good", "healthy"],
  short: ["warn", "degraded"],
  leaderless: ["bad", "no leader"],
};
const DATABASE_TONES = { ready: "good", opening: "info", degraded: "warn" };

/** The node whose data is nearest to its limit. */
function memoryTile(nodes) {
  const part = (node) => node.data_bytes / node.memory_bytes_max;
  const known = nodes.filter((node) => node.data_bytes != null);
  const [fullest] = known.filter((node) => node.memory_bytes_max).sort((a, b) => part(b) - part(a));
  if (!fullest) return tile("Memory", bytes(most(known, "data_bytes")), "", known.length > 0 && "no limit is set");
  return tile("Memory", percent(part(fullest)), "of its limit", `on the fullest node, ${fullest.name}`,
    memoryTone(part(fullest)));
}

function most(nodes, key) {
  const values = nodes.map((node) => node[key]).filter((it) => it != null);
  return values.length > 0 ? Math.max(...values) : null;
}

/** Shards that do not answer are missing from the totals, and those without a leader may be behind. */
function contentsTile({ shards, databases, is_store: isStore }) {
  const total = (key) => databases.reduce((sum, it) => sum + (it[key] ?? 0), shards[key]);
  const label = isStore ? "Keys" : "Objects";
  const missing = [[shards.uncounted, "shard"], [databases.filter((it) => it.keys == null).length, "database"]]
    .filter(([many]) => many > 0).map((it) => plural(...it)).join(" and ");
  if (missing) return tile(label, count(total("keys")), "or more", `without ${missing} that cannot be reached`, "warn");
  const isLed = !shards.leaderless && databases.every((it) => it.leader);
  if (!isLed) return tile(label, count(total("keys")), "", "may be outdated without a leader", "warn");
  return tile(label, count(total("keys")), "", isStore && `${bytes(total("bytes"))} before replication`);
}

function tiles(now) {
  const { nodes, shards, locks, consensus, outlook, is_store: isStore } = now;
  const up = nodes.filter((node) => node.alive).length;
  const dcs = new Set(nodes.map((node) => node.dc)).size;
  const algorithm = consensus === "raft" ? "using Raft" : "using Multi-Paxos";
  const only = shards.count === 1 && shards.shown[0].leader;
  return h("dl.row.tiles",
    tile("Nodes", count(up), `of ${count(nodes.length)} up`, nodes[0].dc && `in ${plural(dcs, "datacenter")}`,
      up === nodes.length ? "" : outlook.stopped ? "bad" : "warn"),
    tile("Shards", count(shards.count - shards.leaderless), `of ${count(shards.count)}`,
      `${only ? `led by ${only}` : "with a leader"}, ${shards.short ? `${count(shards.short)} degraded` : algorithm}`,
      shards.leaderless ? "bad" : shards.short ? "warn" : ""),
    contentsTile(now),
    isStore && memoryTile(nodes),
    locks && tile("Lock service", count(locks.leader ? locks.sessions : null), locks.sessions === 1 ? "session" : "sessions",
      locks.leader ? `led by ${locks.leader}` : "no leader",
      !locks.leader ? "bad" : Object.keys(locks.troubles).length > 0 ? "warn" : ""));
}

/** The nodes' samples of the last hour, which the current figures continue. */
function charts(now, past) {
  const highest = ["cpu", "data_bytes", "resident_bytes"].map((key) => [key, most(now.nodes, key)]);
  const history = [...(past?.samples ?? []).filter((it) => it.at_s < now.at_s), { ...now, ...Object.fromEntries(highest) }];
  return h("div.row.charts",
    chart("Requests", history, [["per second", "rate"], now.is_store && ["of them errors", "errors"]].filter(Boolean),
      { format: count, tick: compact, least: 10 }),
    chart("Write latency at the leaders", history, [["p50", "p50_ms"], ["p99", "p99_ms"]],
      { format: ms, least: 1, none: "no recent writes" }),
    chart("Lag of live replicas", history, [["log entries at most", "lag"]], { format: count, tick: compact, least: 10 }),
    chart("Memory of the largest node", history,
      [["process", "resident_bytes"], now.is_store && ["data", "data_bytes"]].filter(Boolean), { format: bytes, least: 1e6 }),
    chart("CPU of the busiest node", history, [["of one core", "cpu"]], { format: percent, least: 0.1 }),
    roundTripCard(now));
}

function missingRemark(past) {
  const partial = past?.samples.filter((it) => it.missing) ?? [];
  if (partial.length === 0) return null;
  const most = Math.max(...partial.map((it) => it.missing));
  return note("plain", `Up to ${clock(partial.at(-1).at_s)}, the figures of ${plural(most, "node")} are missing, because a node `
    + "keeps its history in memory. For that time, the chart of requests shows what the other nodes have answered or "
    + "applied, so there may have been more. A gap means that nobody knows.");
}

function shardTable({ shards, nodes, is_store: isStore }) {
  return table("Shards", [
    ["Shard", (it) => it.id],
    ["State", (it) => badge(...SHARD_STATES[it.state])],
    ["Replicas (★ leads)", (it) => replicas(it.replicas, it.leader, nodes, it.faults)],
    [">Slots", (it) => it.slots.join("–")],
    [isStore ? ">Keys" : ">Objects", (it) => count(it.keys)],
    isStore && [">Size", (it) => bytes(it.bytes)],
    [">Term", (it) => count(it.term)],
    [">Lag", (it) => count(it.leader ? Math.max(0, ...Object.values(it.lag)) : null)],
  ].filter(Boolean), [{ items: shards.shown }], (it) => it.id);
}

/** Where replicas and leaders should be, as in "2 replicas in eu, 1 in us; leader in eu". */
function policyText(policy) {
  if (!policy) return "";
  const { replicas: wanted, leaders } = policy;
  const places = typeof wanted === "number"
    ? plural(wanted, "replica")
    : Object.entries(wanted).map(([dc, many], at) => `${at ? many : plural(many, "replica")} in ${dc}`).join(", ");
  return leaders.length > 0 ? `${places}; leader in ${leaders.join(", else ")}` : places;
}

function databaseTable({ databases, nodes }) {
  return table("Databases", [
    ["Database", (it) => it.number],
    ["State", (it) => badge(DATABASE_TONES[it.state] ?? "bad", it.state)],
    ["Policy", (it) => h("span.wraps", policyText(it.policy) || "–")],
    ["Replicas (★ leads)", (it) => replicas(it.replicas, it.leader, nodes, it.faults)],
    [">Keys", (it) => count(it.keys)],
    ["Size", (it) => usage(`Size of database ${it.number}`, it.bytes, it.memory_bytes)],
    ["Survives the loss of", (it) => losses(it.survives)],
  ], [{ items: databases }], (it) => it.number);
}

export function showNow(now, past) {
  const { shown, count: all } = now.shards;
  const remark = shown.length < all && `${shown.length} of ${count(all)}, those in trouble first`;
  const hasDatabases = now.databases.length > 0;
  show(byId("view-now"), tiles(now), missingRemark(past), charts(now, past), now.objects && objectCards(now),
    nodeCard(now), resourceCard(now), newestEvents(now, past),
    hasDatabases && card("Databases", "", databaseTable(now)),
    card("Shards", [hasDatabases && "of database 0", policyText(now.policy), remark].filter(Boolean).join(" · "),
      shardTable(now)),
    addressCard(now));
}
