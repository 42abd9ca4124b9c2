// What is wrong, in words, above every view.  Screen readers are told when the headline changes.

import { byId, h, show } from "./dom.js";
import { clock, hostPort, plural, sentence } from "./format.js";
import { prose } from "./parts.js";

function say(tone, headline, lines) {
  byId("verdict").className = tone;
  show(byId("headline"), headline);
  show(byId("problems"), lines.length > 0 && h("ul", lines.map((line) => h("li", line))));
}

/** The worst that can be said of the cluster; null if all is well. */
function worst(now) {
  const absent = now.nodes.filter((node) => !node.alive);
  const words = { down: "is down", silent: "does not answer", unseen: "cannot be seen from here" };
  const stopped = now.databases.filter((it) => it.state === "no majority" || it.state === "no leader");
  const parts = [
    absent.length === 1 && `${absent[0].name} ${words[absent[0].state]}`,
    absent.length > 1 && `${absent.length} of ${now.nodes.length} nodes do not answer`,
    now.shards.leaderless > 0 && `${plural(now.shards.leaderless, "shard")} without a leader`,
    stopped.length === 1 && `database ${stopped[0].number} has ${stopped[0].state}`,
    stopped.length > 1 && `${stopped.length} databases do not serve`,
  ].filter(Boolean);
  if (parts.length === 1 && absent.length > 0) parts.push("all shards have a leader");
  return parts.join("; ") || (now.problem_count > 0 ? plural(now.problem_count, "problem") : null);
}

export function showVerdict(now) {
  const headline = worst(now);
  const more = now.problem_count - now.problems.length;
  const lines = [
    ...now.problems,
    ...(more > 0 ? [`${plural(more, "more problem")}: see \`ringleader status\``] : []),
    ...now.warnings.map((words) => `Warning: ${words}`),
  ].map(sentence).map(prose);
  if (headline) say("bad", headline, lines);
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
    others.length > 0 && ["Ask another node: ", others.map((it) => h("a", { href: address(it) }, it.name))],
  ].filter(Boolean));
  document.title = "No answer · ringleader";
}
