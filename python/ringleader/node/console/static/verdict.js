// What is wrong, in words, above every view.  Screen readers are told when the headline changes.

import { byId, h, show } from "./dom.js";
import { capital, clock, hostPort, plural, sentence } from "./format.js";
import { prose } from "./parts.js";

function say(tone, headline, lines) {
  byId("verdict").className = tone;
  show(byId("headline"), headline);
  show(byId("problems"), lines.length > 0 && h("ul", lines.map((line) => h("li", line))));
}

/** Which nodes are missing, or else how many problems there are; false if all is well. */
function cause(now) {
  const absent = now.nodes.filter((node) => !node.alive);
  const words = { down: "is down", silent: "does not answer", unseen: "cannot be seen from here" };
  if (absent.length === 1) return `${absent[0].name} ${words[absent[0].state]}`;
  if (absent.length > 1) return `${absent.length} of ${now.nodes.length} nodes do not answer`;
  return now.problem_count > 0 && plural(now.problem_count, "problem");
}

function headlineOf(now) {
  const { stopped, risk } = now.outlook;
  return cause(now) ? `${cause(now)}; ${stopped || risk || "the service goes on"}` : capital(stopped);
}

export function showVerdict(now) {
  const { stopped, safe, risk, steps } = now.outlook;
  const headline = headlineOf(now);
  const more = now.problem_count - now.problems.length;
  const lines = [
    ...[safe, stopped && risk, ...steps].filter(Boolean).map(capital),
    ...now.problems,
    ...(more > 0 ? [`${plural(more, "more problem")}: see \`ringleader status\``] : []),
    ...now.warnings.map((words) => `Warning: ${words}`),
  ].map(sentence).map(prose);
  if (headline) say(stopped ? "bad" : "warn", headline, lines);
  else if (lines.length > 0) say("warn", "The cluster serves, with warnings", lines);
  else say("good", "Every node answers, and every replica is healthy", []);
  document.title = `${headline ? `${headline} · ` : ""}${now.cluster} · ringleader`;
}

/** There is no overview.  `last` is the one before, if any, and `at` its time. */
export function showSilence(answer, last, at) {
  const address = ({ host, http_port }) => `http://${hostPort(host, http_port)}/`;
  const others = last?.nodes.filter((node) => node.alive && node.http_port && node.name !== last.node).slice(0, 8) ?? [];
  const headline = answer.isLost && last ? `${last.node}, which served this page, does not answer` : answer.error;
  say("bad", headline, [
    last && `What you see is from ${clock(at / 1000)}. This page keeps trying.`,
    last && headlineOf(last) && `At that time: ${headlineOf(last)}.`,
    others.length > 0 && ["Ask another node: ", others.map((it) => h("a", { href: address(it) }, it.name))],
  ].filter(Boolean));
  document.title = "No answer · ringleader";
}
