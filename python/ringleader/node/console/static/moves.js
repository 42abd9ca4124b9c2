// The view "What moves?": jobs and their moves, and the plan for one more node.

import { ask } from "./api.js";
import { byId, h, show } from "./dom.js";
import { bytes, count, duration, losses, plural, sentence } from "./format.js";
import { badge, bar, card, empty, note, prose, table, tile } from "./parts.js";

const ROUTE = [
  ["What", (it) => it.title],
  ["From", (it) => it.source || "–"],
  ["To", (it) => it.target || "–"],
];
let asked = 0;
/** The nodes that a plan on the page was made for, and which of them were up. */
let members = "";
/** Whether the page says that its node has not answered the request for a plan. */
let isLost = false;

function job(it) {
  const isRunning = it.state === "running";
  const tone = isRunning ? "info" : it.state === "done" ? "good" : "plain";
  const [done, all] = it.bytes > 0 ? [it.bytes_done, it.bytes] : [it.moves_done, it.moves];
  const facts = [
    `${count(it.moves_done)} of ${plural(it.moves, "move")}`,
    it.bytes > 0 && `${bytes(it.bytes_done)} of ${bytes(it.bytes)}`,
    it.rate > 0 && `${bytes(it.rate)}/s`,
    it.left_s != null && `about ${duration(it.left_s)} left`,
    it.note,
  ];
  return h("div.job", { "data-key": it.id },
    h("h3", it.title, " ", badge(tone, it.state)),
    isRunning && bar(`Progress of ${it.title}`, done, all),
    h("p.soft", facts.filter(Boolean).join(" · ")));
}

function moveTable(moves) {
  const tone = (it) => (it.is_stuck ? "bad" : it.step === "waits" ? "plain" : "info");
  return table("Moves", [
    ...ROUTE,
    ["Step", (it) => badge(tone(it), it.is_stuck ? `stuck: ${it.step}` : it.step)],
    ["Copied", (it) => [bar(`Copy of ${it.title}`, it.bytes_done, it.bytes), `${bytes(it.bytes_done)} of ${bytes(it.bytes)}`]],
    ["Why it waits", (it) => it.why],
  ], [{ items: moves }], (it) => it.group);
}

export function showMoves({ changes, has_map: hasMap, nodes }) {
  const dcs = [...new Set(nodes.map((node) => node.dc))];
  show(byId("dcs"), dcs.map((value) => h("option", { value })));
  byId("plan-dc").placeholder = dcs.at(-1);
  byId("planner").hidden = !hasMap;
  const names = nodes.map((node) => [node.name, node.alive]).join();
  if (members && members !== names) {
    show(byId("plan-summary"));
    show(byId("plan-result"));
  }
  members = names;
  if (!changes) {
    const words = hasMap
      ? "Asking the coordinator…"
      : "Nothing can move: this cluster has no map yet. It gets one by `ringleader cluster upgrade --finish`.";
    return show(byId("changes"), card("Moves", "", empty(prose(words))));
  }
  const { coordinator, jobs, moves } = changes;
  show(byId("changes"),
    changes.is_paused && note("warn", prose("Moves are paused, until `ringleader cluster resume`.")),
    jobs.length > 0 && card("Jobs", "", jobs.map(job)),
    card("Moves", coordinator ? `Coordinated by ${coordinator}` : "No coordinator answers",
      moves.length > 0 ? moveTable(moves) : empty("Nothing moves.")));
}

function planned(plan) {
  const { before, after } = plan;
  const given = Object.entries(plan.sources).map(([name, moves]) => `${moves} from ${name}`);
  return h("div.stack",
    h("dl.row.tiles",
      tile("Moves", count(plan.count), "", given.length > 4 ? `from ${given.length} nodes` : given.join(", ")),
      tile("Data", bytes(plan.bytes), "", `at up to ${bytes(plan.rate)}/s from each node`),
      tile("New leaders", count(plan.leads), "", "shards that change their leader"),
      tile("Survives the loss of", losses(after), "", `now: ${losses(before)}`)),
    plan.notes.length > 0 && h("ul.note.plain", plan.notes.map((words) => h("li", prose(sentence(words))))),
    plan.count > 0 && table("Planned moves", [...ROUTE, [">Size", (it) => bytes(it.bytes)]],
      [{ items: plan.moves }], (it) => `${it.group} ${it.source} ${it.target}`),
    plan.count > plan.moves.length && h("p.soft", `And ${plural(plan.count - plan.moves.length, "more move")}.`));
}

/** The node answers again. */
export function forgetLostPlan() {
  if (isLost) show(byId("plan-summary"));
  isLost = false;
}

export async function makePlan() {
  isLost = false;
  const [input, number] = [byId("plan-dc"), ++asked];
  const dc = input.value.trim() || input.placeholder;
  show(byId("plan-summary"), "Planning…");
  show(byId("plan-result"));
  const plan = await ask("plan", { dc, zone: byId("plan-zone").value.trim() });
  if (number !== asked) return;
  isLost = Boolean(plan.isLost);
  if (plan.error) return show(byId("plan-summary"), plan.error);
  const effect = plan.count > 0
    ? [h("strong", plural(plan.count, "move")), " would take about ", h("strong", duration(plan.seconds))]
    : "nothing would move";
  show(byId("plan-summary"), `With a node ${plan.name}${dc && ` in ${dc}`}, `, effect, ".");
  show(byId("plan-result"), planned(plan));
}
