// The tables of nodes: their load, their resources, their addresses, and the round trips between them.

import { h } from "./dom.js";
import { bytes, count, duration, hostPort, ms, percent, plural } from "./format.js";
import { badge, bar, card, empty, table, usage } from "./parts.js";

const STATES = {
  up: ["good", "up"],
  trouble: ["warn", "unhealthy"],
  down: ["bad", "down"],
  silent: ["bad", "no answer"],
  unseen: ["warn", "no status"],
};
const datacenters = (nodes) => [...new Set(nodes.map((node) => node.dc))];
const byName = (it) => it.name;

export function nodeCard({ nodes, at_s: nowS, is_store: isStore }) {
  const groups = datacenters(nodes).map((dc) => {
    const items = nodes.filter((node) => node.dc === dc);
    const up = items.filter((node) => node.alive).length;
    const total = (key) => items.reduce((sum, node) => sum + node[key], 0);
    const [shards, led] = [plural(total("leads"), "shard"), total("databases_led")];
    const remark = h("small", `${up} of ${items.length} up, leads ${shards}`, led > 0 && ` and ${plural(led, "database")}`);
    return { key: dc, title: dc && [`Datacenter ${dc} `, remark], items };
  });
  return card("Nodes", "", table("Nodes", [
    ["Node", (it) => [it.name, " ", it.zone && it.zone !== it.name && h("small", it.zone)]],
    ["State", (it) => badge(...(STATES[it.state] ?? ["info", it.state]))],
    [">Leads", (it) => count(it.alive ? it.leads : null)],
    [">Shards", (it) => count(it.shards)],
    isStore && [">Clients", (it) => count(it.clients)],
    [">Requests/s", (it) => count(it.rate)],
    [">p50", (it) => ms(it.p50_ms)],
    [">p99", (it) => ms(it.p99_ms)],
    [">Lag", (it) => count(it.lag)],
    [">Uptime", (it) => duration(it.started && Math.max(0, nowS - it.started))],
    ["Release", (it) => it.version ?? "–"],
    ["Address", (it) => (it.port ? hostPort(it.client_host || it.host, it.port) : hostPort(it.host, it.peer_port))],
  ].filter(Boolean), groups, byName));
}

function processMemory({ name, resident_bytes: used, cgroup_memory_bytes: limit, machine_memory_bytes: all }) {
  if (!used) return "–";
  const isLimited = limit > 0 && limit < all;
  return [usage(`Memory of the process of ${name}`, used, isLimited ? limit : all, 0.9), " ",
    h("small", isLimited ? "(cgroup)" : "(machine)")];
}

function cpu({ name, cpu: used, cgroup_cpus: quota }) {
  if (used == null) return "–";
  const most = Math.min(1, quota || 1); // one thread does nearly all the work
  return [bar(`CPU use of ${name}`, used, most, used >= 0.9 * most ? "warn" : ""), percent(used), " ",
    quota > 0 && h("small", `of ${percent(quota)} (cgroup)`)];
}

function disk({ name, disk_free_bytes: free, disk_size_bytes: size, disk_low: isLow }) {
  if (free == null) return "–";
  return [bar(`Disk use of ${name}`, size - free, size, isLow ? "bad" : ""), `${bytes(free)} free`];
}

export function resourceCard({ nodes, is_store: isStore }) {
  return card("Memory, CPU and disk", "", table("Resources", [
    ["Node", byName],
    isStore && ["Data in memory", (it) => usage(`Data of ${it.name}`, it.data_bytes, it.memory_bytes_max)],
    ["Memory of the process", processMemory],
    ["CPU (100 % is one core)", cpu],
    ["Disk", disk],
  ].filter(Boolean), [{ items: datacenters(nodes).flatMap((dc) => nodes.filter((node) => node.dc === dc)) }], byName));
}

export function addressCard({ nodes, locks }) {
  const port = (key) => (it) => it[key] || "–";
  return card("Addresses", "", table("Addresses", [
    ["Node", byName],
    ["Host", (it) => it.host],
    nodes.some((it) => it.client_host && it.client_host !== it.host) && ["Host for clients", (it) => it.client_host],
    [">Client port", port("port")],
    [">Peer port", port("peer_port")],
    [">HTTP port", port("http_port")],
    locks && [">Lock service port", (it) => (locks.replicas.includes(it.name) ? it.locks_port : "–")],
  ].filter(Boolean), [{ items: nodes }], byName));
}

export function roundTripCard({ nodes, round_trips: trips }) {
  const dcs = datacenters(nodes);
  const time = (from, to) => ms(trips.find((it) => it.from === from && it.to === to)?.ms);
  const columns = [["From", (dc) => dc || "any node"], ...dcs.map((to) => [`>to ${to || "any other"}`, (dc) => time(dc, to)])];
  return h("figure.card.chart", h("figcaption", "Round trips between datacenters"),
    nodes.length > 1 ? table("Round trips", columns, [{ items: dcs }], (dc) => dc) : empty("There is only one node."));
}
