const PREFIX = "notes.";

/** Formats the log line for a message. Returns null if its body is not valid UTF-8. */
export function note(subject: string, body: ArrayBuffer): string | null {
  const text = String.UTF8.decode(body);
  // Decoding does not fail on invalid UTF-8, so check with a round trip.
  if (!isSame(String.UTF8.encode(text, false, String.UTF8.ErrorMode.REPLACE), body)) return null;
  const about = subject.startsWith(PREFIX) ? subject.substring(PREFIX.length) : subject;
  return `${about}: ${text.trim()}`;
}

function isSame(a: ArrayBuffer, b: ArrayBuffer): bool {
  return a.byteLength == b.byteLength && !memory.compare(changetype<usize>(a), changetype<usize>(b), a.byteLength);
}
