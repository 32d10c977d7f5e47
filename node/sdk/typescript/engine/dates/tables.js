// The tables by which a component formats dates. `record.js` fills them from the Node.js that runs the build, and `format.js` reads them.
//
// A complete polyfill searches thousands of patterns for each formatter, which takes seconds and tens of megabytes in this engine.

/** @typedef {Record<string, any>} Options Those of `Intl.DateTimeFormat`. */
/** @typedef {{ type: string, style?: string | number, values?: string[] }} Field A part of a date, with its text for each value if there are few. */
/**
 * @typedef {object} Tables
 * @property {Record<string, string>} patterns By `keyOf`. A character from `FIELD` on stands for a field.
 * @property {Record<string, string>} joints What surrounds the pattern of a date, `DATE`, and that of a time, `TIME`. By the date's key.
 * @property {Field[]} fields
 * @property {string} digits
 * @property {Record<string, string>} cycles The hour cycle for each value of `hour12`.
 * @property {{ locale: string, calendar: string, numberingSystem: string }} defaults
 * @property {boolean} widensSpaces Whether `format` replaces narrow spaces.
 * @property {Record<string, string>} zoneNames By style and offset, and for the styles `short` and `long` also by zone.
 * @property {Record<string, number>} namedSince The time from which each zone has had those names.
 */

export const FIELD = 0xe000;
export const [DATE, TIME] = ["\uf8f0", "\uf8f1"];

const NUMERIC = ["numeric", "2-digit"];
const WIDTHS = ["narrow", "short", "long"];
const STYLES = ["full", "long", "medium", "short"];

/** The options that choose a pattern, each with its supported values. */
export const CHOICES = {
  date: { weekday: WIDTHS, era: WIDTHS, year: NUMERIC, month: [...NUMERIC, ...WIDTHS], day: NUMERIC },
  time: { hour: NUMERIC, minute: NUMERIC, second: NUMERIC, fractionalSecondDigits: [1, 2, 3] },
  zone: { timeZoneName: ["short", "long", "shortOffset", "longOffset"] },
  cycle: { hourCycle: ["h11", "h12", "h23", "h24"] },
  style: { dateStyle: STYLES, timeStyle: STYLES },
};

/** @type {[string, (string | number)[]][]} */
export const OPTIONS = Object.values(CHOICES).flatMap((group) => Object.entries(group));

/** One character for each option: the number of its value, or 0. */
export function keyOf(/** @type {Options} */ options) {
  return OPTIONS.map(([name, values]) => values.indexOf(options[name]) + 1).join("");
}

/** @returns {Options} The options of some groups that are set. */
export function pick(/** @type {Options} */ options, /** @type {object[]} */ ...groups) {
  return Object.fromEntries(
    groups
      .flatMap(Object.keys)
      .filter((name) => options[name] !== undefined)
      .map((name) => [name, options[name]]),
  );
}

/** The key of a zone's name in `zoneNames`. */
export function zoneKey(/** @type {string} */ style, /** @type {string} */ zone, /** @type {number} */ offset) {
  return style.endsWith("Offset") ? `${style} ${offset}` : `${style} ${offset} ${zone}`;
}
