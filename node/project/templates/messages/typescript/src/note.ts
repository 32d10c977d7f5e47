/** Formats the log line for a message. */
export function note(subject: string, body: Uint8Array): string {
  return `${subject.replace(/^notes\./, "")}: ${decode(subject, body).trim()}`;
}

function decode(subject: string, body: Uint8Array): string {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(body);
  } catch {
    throw new Error(`${subject}: expected text`);
  }
}
