// The view "Now": totals, charts, nodes by datacenter, databases, and shards.

import { SPAN_MAX_MS, chart } from "./chart.js";
import { byId, h, show } from "./dom.js";
import { bytes, compact, count, ms, plural } from "./format.js";
import { badge, bar, card, replicas, table, tile } from "./parts.js";

const NODE_STATES = {
  up: ["good", "up"],
  trouble: ["warn", "in trouble"],
  down: ["bad", "down"],
  silent: ["bad", "no answer"],
  unseen: ["warn", "not seen"],
};
const SHARD_STATES = {
  whole: ["good", "whole"],
  short: ["warn", "degraded"],
  leaderless: ["bad", "no leader"],
};
const DATABASE_TONES = { ready: "good", opening: "info", degraded: "warn" };

let history = [];

/** Keep an overview's figures for the charts. */
export function remember({ rate, p50_ms, p99_ms, lag }) {
  const at = performance.now();
  history = [...history.filter((it) => at - it.at <= SPAN_MAX_MS), { at, rate, p50_ms, p99_ms, lag }];
}

function tiles({ nodes, shards, databases, locks, consensus }) {
  const total = (key) => databases.reduce((sum, it) => sum + (it[key] ?? 0), shards[key]);
  const up = nodes.filter((node) => node.alive).length;
  const dcs = new Set(nodes.map((node) => node.dc)).size;
  const led = shards.count - shards.leaderless;
  return h("dl.row.tiles",
    tile("Nodes", count(up), `of ${count(nodes.length)} up`, `in ${plural(dcs, "datacenter")}`,
      up < nodes.length ? "bad" : ""),
    tile("Shards", count(led), `of ${count(shards.count)} led`,
      shards.short ? `${count(shards.short)} degraded` : `by ${consensus === "raft" ? "Raft" : "Multi-Paxos"}`,
      shards.leaderless ? "bad" : shards.short ? "warn" : ""),
    tile("Keys", count(total("keys")), "", `${bytes(total("bytes"))}, without copies`),
    locks && tile("Lock service", count(locks.sessions), locks.sessions === 1 ? "session" : "sessions",
      locks.leader ? `led by ${locks.leader}` : "no leader",
      !locks.leader ? "bad" : Object.keys(locks.troubles).length > 0 ? "warn" : ""));
}

function charts() {
  return h("div.row",
    chart("Requests", history, [["per second", "rate"]], { format: count, tick: compact, least: 10 }),
    chart("Write latency at the leaders", history, [["p50", "p50_ms"], ["p99", "p99_ms"]], { format: ms, least: 1 }),
    chart("Lag of live replicas", history, [["log entries at most", "lag"]], { format: count, tick: compact, least: 10 }));
}

function disk({ name, disk_free_bytes: free, disk_size_bytes: size, disk_low: isLow }) {
  if (free == null) return "–";
  return [bar(`Disk use of ${name}`, size - free, size, isLow ? "bad" : ""), `${bytes(free)} free`];
}

function nodeTable({ nodes }) {
  const groups = [...new Set(nodes.map((node) => node.dc))].map((dc) => {
    const items = nodes.filter((node) => node.dc === dc);
    const up = items.filter((node) => node.alive).length;
    const leads = items.reduce((sum, node) => sum + node.leads, 0);
    const remark = h("small", `${up} of ${items.length} up, leads ${plural(leads, "shard")}`);
    return { key: dc, title: [dc ? `Datacenter ${dc} ` : "No datacenter ", remark], items };
  });
  return table("Nodes", [
    ["Node", (it) => [it.name, " ", it.zone && h("small", it.zone)]],
    ["State", (it) => badge(...(NODE_STATES[it.state] ?? ["info", it.state]))],
    [">Leads", (it) => count(it.alive ? it.leads : null)],
    [">Shards", (it) => count(it.shards)],
    [">Clients", (it) => count(it.clients)],
    [">Requests/s", (it) => count(it.rate)],
    [">p50", (it) => ms(it.p50_ms)],
    [">p99", (it) => ms(it.p99_ms)],
    [">Lag", (it) => count(it.lag)],
    ["Disk", disk],
    ["Release", (it) => it.version ?? "–"],
  ], groups, (it) => it.name);
}

function shardTable({ shards, nodes }) {
  return table("Shards", [
    ["Shard", (it) => it.id],
    ["State", (it) => badge(...SHARD_STATES[it.state])],
    ["Replicas (★ leads)", (it) => replicas(it.replicas, it.leader, nodes, it.faults)],
    [">Slots", (it) => it.slots.join("–")],
    [">Keys", (it) => count(it.keys)],
    [">Size", (it) => bytes(it.bytes)],
    [">Term", (it) => count(it.term)],
    [">Lag", (it) => count(Math.max(0, ...Object.values(it.lag)))],
  ], [{ items: shards.shown }], (it) => it.id);
}

function memory({ number, bytes: used, memory_bytes: limit, state }) {
  if (!limit) return `${bytes(used)}, no limit`;
  const meter = bar(`Memory of database ${number}`, used ?? 0, limit, state === "full" ? "bad" : "");
  return [meter, `${bytes(used)} of ${bytes(limit)}`];
}

function losses({ survives: { nodes, zones, dcs } }) {
  const kinds = [[nodes, "node"], [zones > dcs ? zones : 0, "zone"], [dcs, "datacenter"]].filter(([most]) => most > 0);
  return kinds.map((kind) => plural(...kind)).join(" or ") || "no node";
}

function databaseTable({ databases, nodes }) {
  return table("Databases", [
    ["Database", (it) => it.number],
    ["State", (it) => badge(DATABASE_TONES[it.state] ?? "bad", it.state)],
    ["Datacenters", (it) => Object.keys(it.dcs).join(", ") || "–"],
    ["Replicas (★ leads)", (it) => replicas(it.replicas, it.leader, nodes, it.faults)],
    [">Keys", (it) => count(it.keys)],
    ["Memory", memory],
    ["Survives the loss of", losses],
  ], [{ items: databases }], (it) => it.number);
}

export function showNow(now) {
  const { shown, count: all } = now.shards;
  const remark = shown.length < all && `${shown.length} of ${count(all)}, those in trouble first`;
  const hasDatabases = now.databases.length > 0;
  show(byId("view-now"), tiles(now), charts(), card("Nodes", "", nodeTable(now)),
    hasDatabases && card("Databases", "", databaseTable(now)),
    card("Shards", [hasDatabases && "of database 0", remark].filter(Boolean).join("; "), shardTable(now)));
}
