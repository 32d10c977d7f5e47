// The client of `wattle ui`, which queries the node.

const KEY = "wattle-session";

/** Maximum length of a line of the log or the summary, in characters. */
const LONGEST_LINE = 64 * 1024 * 1024;

/** An error response of `wattle ui`. */
export class Refused extends Error {
  /**
   * @param {number} status
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** Removes the link's single-use token from the address, and exchanges it for a session. */
export async function begin() {
  const link = /^#link=(.+)$/.exec(location.hash)?.[1];
  if (!link) return;
  history.replaceState(null, "", "#/");
  const answer = await fetch("session", { method: "POST", headers: { authorization: `Bearer ${link}` } });
  if (answer.ok) localStorage.setItem(KEY, (await answer.json()).session);
  // A user who already has a session may have reopened an old link.
  else if (!localStorage.getItem(KEY)) throw await refusal(answer);
}

/**
 * Queries the node, and returns the JSON response.
 * @param {string} path
 * @param {AbortSignal} signal
 */
export async function ask(path, signal) {
  return (await request(path, signal)).json();
}

/**
 * Passes each line of a response to `each` as it arrives, until the response ends.
 * @param {string} path
 * @param {AbortSignal} signal
 * @param {(value: any) => void} each
 */
export async function follow(path, signal, each) {
  const { body } = await request(path, signal);
  if (!body) return;
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) if (line) each(JSON.parse(line));
    if (rest.length > LONGEST_LINE) throw new Error("the response has a line that is too long");
  }
}

/**
 * @param {string} path
 * @param {AbortSignal} signal
 */
async function request(path, signal) {
  const headers = { authorization: `Bearer ${localStorage.getItem(KEY) ?? ""}` };
  const answer = await fetch(path, { headers, signal });
  if (!answer.ok) throw await refusal(answer);
  return answer;
}

/** @param {Response} answer */
async function refusal(answer) {
  const said = await answer.json().catch(() => null);
  return new Refused(answer.status, said?.error ?? `${answer.status} ${answer.statusText}`);
}
