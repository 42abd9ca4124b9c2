// Numbers as people read them.  What is unknown is a dash.

const known = (format) => (value) => (value == null ? "–" : format(value));
const short = (value) =>
  value.toLocaleString("en", value < 100 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 });

export const count = known((value) => Math.round(value).toLocaleString("en"));
export const compact = known((value) => value.toLocaleString("en", { notation: "compact" }));
export const ms = known((value) => (value < 1000 ? `${short(value)} ms` : `${short(value / 1000)} s`));
export const plural = (value, word) => `${count(value)} ${word}${value === 1 ? "" : "s"}`;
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
