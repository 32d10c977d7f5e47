// The IANA time zones, read from the packed data of Moment Timezone. Only a zone that is used gets unpacked.

/** @typedef {{ zones: string[], links: string[] }} Packed */
/** @typedef {{ name: string, offsetAt(time: number): number }} Zone Times and offsets from UTC are in milliseconds. */

const DIGITS = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWX";

/** The rules of daylight saving time are kept up to this date. */
const HORIZON = Date.UTC(2101, 0);

/** @type {Packed} */
export const ONLY_UTC = { zones: ["UTC|UTC|0|0||"], links: [] };

/** @returns {Packed} Only what is needed before the horizon, which is a third of the data. */
export function trim(/** @type {Packed} */ { zones, links }) {
  const trimmed = zones.map((text) => {
    const [name, , minutesWest, sequence, lengths] = text.split("|");
    let end = 0;
    const steps = lengths.split(" ").filter((step) => step && (end += milliseconds(step)) < HORIZON);
    return [name, "", minutesWest, sequence.slice(0, steps.length + 1), steps.join(" ")].join("|");
  });
  return { zones: trimmed, links };
}

/**
 * @param {Packed} packed
 * @returns {Map<string, Zone>} By their names in lower case.
 */
export function indexZones({ zones, links }) {
  const index = new Map(
    zones.map((text) => {
      const zone = unpack(text);
      return [zone.name.toLowerCase(), zone];
    }),
  );
  for (const [target, name] of links.map((link) => link.split("|"))) {
    const zone = index.get(target.toLowerCase());
    if (zone) index.set(name.toLowerCase(), { ...zone, name });
  }
  return index;
}

/** @returns {Zone} */
function unpack(/** @type {string} */ text) {
  const [name, , minutesWest, sequence, lengths] = text.split("|");
  /** @type {number[]} The ends of the periods that have been needed so far. */
  const ends = [];
  return {
    name,
    offsetAt(time) {
      if (time >= HORIZON && sequence.length > 1) throw new RangeError(`the rules of ${name} are unknown after the year 2100`);
      const isCovered = () => ends.length === sequence.length - 1 || ends[ends.length - 1] > time;
      // The first step is the time of the first change, and each other one the length of a period.
      for (const steps = isCovered() ? [] : lengths.split(" "); !isCovered();)
        ends.push((ends.at(-1) ?? 0) + milliseconds(steps[ends.length]));
      const period = ends.findLastIndex((end) => end <= time) + 1;
      return 0 - milliseconds(minutesWest.split(" ")[DIGITS.indexOf(sequence[period])]);
    },
  };
}

/** Reads minutes in base 60, whose one fractional digit is the seconds. */
function milliseconds(/** @type {string} */ text) {
  const isNegative = text[0] === "-";
  let seconds = 0;
  for (let index = Number(isNegative); index < text.length; index++) {
    if (text[index] !== ".") seconds = seconds * 60 + DIGITS.indexOf(text[index]);
  }
  return seconds * (text.includes(".") ? 1000 : 60_000) * (isNegative ? -1 : 1);
}
