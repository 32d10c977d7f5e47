/** Formats the visit count of a path. */
export function report(path: string, visits: u64): string {
  return visits == 1
    ? `This is the first visit to ${path}.\n`
    : `${path} was visited ${visits} times.\n`;
}
