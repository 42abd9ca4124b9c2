// Asks the node that served the page.  The password lives in this variable alone, until a reload.

const TIMEOUT_MS = 6000;
const LOST = { error: "The node that served this page does not answer.", isLost: true };
let password = null;
let user = "default";

export const encode = (text) => encodeURIComponent(text.toWellFormed?.() ?? text);

/** The JSON of a view.  `isLost` is set if the node itself does not answer. */
export async function ask(view, query = {}, headers = {}) {
  const pairs = Object.entries(query).map(([name, value]) => `${name}=${encode(value)}`);
  try {
    // The URL keeps a proxy's path prefix, and drops a user name, which `fetch` would refuse.
    const response = await fetch(new URL(`console/${view}`, location.origin + location.pathname), {
      headers: { ...headers, "Ringleader-Query": pairs.join("&") || "-" },
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    if ([502, 503, 504].includes(response.status)) return LOST; // a proxy answers in its place
    if (response.status === 401) return { error: "The proxy asks you to log in. Reload this page." };
    if (/^application\/json\s*(;|$)/i.test(response.headers.get("Content-Type"))) return await response.json();
    return { error: `The node answers ${response.status}: ${(await response.text()).slice(0, 200)}` };
  } catch {
    return LOST;
  }
}

/** Like `ask`, with the password.  Each verdict on it is an "access" event of the document. */
export async function askProtected(view, query) {
  const sent = password;
  const answer = await ask(view, query, sent === null ? {} : { "Ringleader-User": encode(user), "Ringleader-Password": encode(sent) });
  if (answer.access && sent === password) {
    if (!["open", "later"].includes(answer.access.state)) password = null; // or each update would be another guess
    document.dispatchEvent(new CustomEvent("access", { detail: answer.access }));
  }
  return answer;
}

export function unlock(name, given) {
  user = name;
  password = given;
  return askProtected("access");
}
