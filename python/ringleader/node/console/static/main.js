// Switches between the views, asks for the password, and updates the page while somebody looks.

import { ask, askProtected, unlock } from "./api.js";
import { byId, show } from "./dom.js";
import { showEvents } from "./events.js";
import { clock } from "./format.js";
import { findKey, forgetKey, listDatabases, refreshKey, retryKey } from "./key.js";
import { showLocks } from "./locks.js";
import { forgetLostPlan, makePlan, showMoves } from "./moves.js";
import { showNow } from "./now.js";
import { showSilence, showVerdict } from "./verdict.js";

const PERIOD_MS = 1000;
const HISTORY_PERIOD_MS = 4000;
const VIEWS = ["now", "events", "key", "moves", "locks"];

let view = "now";
let access = null;
let isPaused = false;
/** The last overview, and its time. */
let now = null;
let nowAt = null;
/** The last hour's figures, and the events. */
let past = null;

const needsStore = (name) => name === "key" || name === "locks";
const isProtected = () => needsStore(view);
const isOpen = () => access?.state === "open";
const isUndecided = () => access === null || access.state === "later";

function draw() {
  if (now?.is_store === false && isProtected()) view = "now";
  const isShut = isProtected() && !isOpen();
  for (const name of VIEWS) byId(`view-${name}`).hidden = name !== view || isShut;
  for (const link of document.querySelectorAll("nav a")) link.ariaCurrent = link.hash === `#${view}` ? "page" : null;
  byId("gate").hidden = !isShut || access === null;
  show(byId("gate-title"), isUndecided() ? "Keys and locks will be shown in a moment" : "Keys and locks are protected");
  byId("gate-form").hidden = access?.state !== "password";
  show(byId("gate-why"), access?.why);
  if (now === null) return;
  for (const link of document.querySelectorAll("nav a")) link.hidden = needsStore(link.hash.slice(1)) && !now.is_store;
  show(byId("cluster"), now.cluster);
  show(byId("source"), isPaused ? `Paused at ${clock(nowAt / 1000)}` : `Served by ${now.node}`);
  if (view === "now") showNow(now, past);
  if (view === "events") showEvents(now, past);
  if (view === "key") listDatabases(now);
  if (view === "key" && isOpen()) refreshKey(now);
  if (view === "moves") showMoves(now);
}

async function updateOverview() {
  const answer = await ask("now");
  if (isPaused && now !== null) return;
  document.body.classList.toggle("is-stale", Boolean(answer.error));
  if (answer.error) return showSilence(answer, now, nowAt);
  if (now === null) performance.mark("shown");
  [now, nowAt] = [answer, new Date()];
  showVerdict(now);
  retryKey();
  forgetLostPlan();
  draw();
}

async function updateHistory() {
  const answer = await ask("history");
  if (answer.error || (isPaused && past !== null)) return;
  past = answer;
  draw();
}

async function updateProtected() {
  if (isProtected() && isUndecided()) await askProtected("access");
  if (view === "locks" && isOpen()) await showLocks();
}

/** One request at a time, and none from a hidden tab. */
async function repeat(update, periodMs = PERIOD_MS) {
  try {
    if (!document.hidden && !isPaused) await update();
  } finally {
    setTimeout(repeat, periodMs, update, periodMs);
  }
}

function followAddress() {
  view = VIEWS.find((name) => location.hash === `#${name}`) ?? "now";
  draw();
}

function onSubmit(id, act) {
  byId(id).addEventListener("submit", (event) => {
    event.preventDefault();
    act();
  });
}

onSubmit("key-form", () => findKey(now));
byId("key-form").addEventListener("input", () => forgetKey());
onSubmit("plan-form", makePlan);
onSubmit("locks-form", showLocks);
onSubmit("gate-form", async () => {
  const given = byId("password").value;
  byId("password").value = "";
  show(byId("gate-why"));
  const { error } = await unlock(byId("user").value, given);
  if (error) show(byId("gate-why"), error);
  if (!isOpen()) return;
  byId(`view-${view}`).querySelector("input")?.focus(); // the form that had the focus is gone
  updateProtected();
});
byId("pause").addEventListener("click", () => {
  isPaused = !isPaused;
  show(byId("pause"), isPaused ? "Resume" : "Pause");
  draw();
});
document.addEventListener("access", (event) => {
  access = event.detail;
  draw();
});
addEventListener("hashchange", () => {
  followAddress();
  scrollTo(0, 0);
  document.querySelector("nav [aria-current]").focus(); // a link in the former view is gone
  updateProtected();
});

followAddress();
repeat(updateOverview);
repeat(updateHistory, HISTORY_PERIOD_MS);
repeat(updateProtected);
