// Numbers as people read them.  What is unknown is a dash.

const known = (format) => (value) => (value == null ? "–" : format(value));
const short = (value) =>
  value.toLocaleString("en", value < 100 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 });

export const count = known((value) => Math.round(value).toLocaleString("en"));
export const compact = known((value) => value.toLocaleString("en", { notation: "compact" }));
export const ms = known((value) => (value < 1000 ? `${short(value)} ms` : `${short(value / 1000)} s`));
export const plural = (value, word) => `${count(value)} ${word}${value === 1 ? "" : "s"}`;
export const capital = (words) => words.charAt(0).toUpperCase() + words.slice(1);
export const sentence = (words) => (/[.…]$/.test(words) ? words : `${words}.`);

export const bytes = known((value) => {
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log10(Math.max(1, value)) / 3));
  return `${short(value / 1000 ** power)} ${units[power]}`;
});

export const duration = known((seconds) => {
  if (seconds < 90) return `${Math.round(seconds)} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  return seconds < 172800 ? `${short(seconds / 3600)} h` : `${short(seconds / 86400)} days`;
});

export const percent = known((part) => `${part < 0.0995 ? (100 * part).toFixed(1).replace(".0", "") : count(100 * part)} %`);

/** The local time of day of a moment, which is given in seconds since 1970. */
export const clock = (atS, hasSeconds = true) =>
  new Date(atS * 1000).toLocaleTimeString("en-GB", { timeStyle: hasSeconds ? "medium" : "short" });
export const hostPort = (host, port) => `${host.includes(":") ? `[${host}]` : host}:${port}`;

/** The failures that a group survives. */
export function losses({ nodes, zones, dcs }) {
  const kinds = [[nodes, "node"], [zones > dcs ? zones : 0, "zone"], [dcs, "datacenter"]].filter(([most]) => most > 0);
  return kinds.map((kind) => plural(...kind)).join(" or ") || "no node";
}
