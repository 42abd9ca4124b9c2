// Asks the node that served the page.  The password lives in this variable alone, until a reload.

const PATIENCE_MS = 6000;
let password = null;

const encode = (text) => encodeURIComponent(text.toWellFormed?.() ?? text);

/** The JSON of a view.  `isLost` is set if the node itself does not answer. */
export async function ask(view, query = {}, headers = {}) {
  const pairs = Object.entries(query).map(([name, value]) => `${name}=${encode(value)}`);
  try {
    const response = await fetch(`console/${view}`, {
      headers: { ...headers, "Ringleader-Query": pairs.join("&") || "-" },
      signal: AbortSignal.timeout(PATIENCE_MS),
    });
    if (response.headers.get("Content-Type") === "application/json") return await response.json();
    return { error: `The node answers ${response.status}: ${(await response.text()).slice(0, 200)}` };
  } catch {
    return { error: "The node that served this page does not answer.", isLost: true };
  }
}

/** Like `ask`, with the password.  Each verdict on it is an "access" event of the document. */
export async function askProtected(view, query) {
  const sent = password;
  const answer = await ask(view, query, sent === null ? {} : { Authorization: `Bearer ${encode(sent)}` });
  if (answer.access && sent === password) {
    if (answer.access.state !== "open") password = null; // or each update would be another guess
    document.dispatchEvent(new CustomEvent("access", { detail: answer.access }));
  }
  return answer;
}

export function unlock(given) {
  password = given;
  return askProtected("access");
}
