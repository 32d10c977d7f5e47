// Maps positions in a bundle to its sources. Unlike in a source map, each line can be decoded without the preceding ones.

/** @typedef {{ files: string[], lines: string | string[] }} Table Each line is the position of its first mapping, and then its mappings. */
/** @typedef {{ file: string, line: number, column: number }} Position Lines and columns count from 1. */

const BASE64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/**
 * @param {string[]} files
 * @param {string} mappings Those of a source map.
 * @returns {Table}
 */
export function tabulate(files, mappings) {
  const source = [0, 0, 0];
  const lines = mappings.split(";").map((line) => {
    if (!line) return "";
    const [first, ...others] = line.split(",").map((segment) => decode(segment).slice(1));
    advance(source, first);
    // All of this ends up in each instance's memory, so a package's lines do without their further mappings.
    const entry = source.map((number) => number.toString(36)).join() + (isOwn(files[source[0]]) ? `,${line}` : "");
    for (const steps of others) advance(source, steps);
    return entry;
  });
  // One string needs less memory than many, so it is split only when a position is needed.
  return { files, lines: lines.join(";") };
}

/**
 * @param {Table} table
 * @param {number} line
 * @param {number} column
 * @returns {Position | undefined}
 */
export function find(table, line, column) {
  const lines = (table.lines = typeof table.lines === "string" ? table.lines.split(";") : table.lines);
  if (!lines[line - 1]) return undefined;
  const entry = lines[line - 1].split(",");
  const source = entry.splice(0, 3).map((number) => parseInt(number, 36));
  let reached = 0;
  for (const [index, [distance, ...steps]] of entry.map(decode).entries()) {
    reached += distance;
    if (index > 0 && reached < column) advance(source, steps);
  }
  return { file: table.files[source[0]], line: source[1] + 1, column: source[2] + 1 };
}

/** Whether a file is the author's, and not one of a package or of the bundler. */
export function isOwn(/** @type {string} */ file) {
  return !/^node_modules\/|\0/.test(file);
}

function advance(/** @type {number[]} */ source, /** @type {number[]} */ steps) {
  for (const index of source.keys()) source[index] += steps[index] ?? 0;
}

/** Reads numbers of variable length. A digit has five bits and a continuation bit, and a number's lowest bit is its sign. */
function decode(/** @type {string} */ segment) {
  const numbers = [];
  let [bits, shift] = [0, 0];
  for (const character of segment) {
    const digit = BASE64.indexOf(character);
    bits |= (digit & 31) << shift;
    shift += 5;
    if (digit & 32) continue;
    numbers.push(bits & 1 ? -(bits >> 1) : bits >> 1);
    [bits, shift] = [0, 0];
  }
  return numbers;
}
