// Records how Node.js formats dates in a locale. It runs during the build.

import { CHOICES, DATE, FIELD, TIME, keyOf } from "./tables.js";
import { recordNames } from "./names.js";

/** @import { Field, Options, Tables } from "./tables.js" */
/** @import { Zone } from "./zones.js" */

/** Dates whose texts tell the forms of each field apart. */
const PROBES = ["2003-09-03T00:07:08.009Z", "2003-03-04T06:07:08.009Z", "2003-06-05T13:07:08.009Z"].map(Date.parse);

/** For each field with few values, their number and a date that has one. The year 2006 began on a Sunday. */
const SAMPLES = /** @type {Record<string, [number, (value: number) => number]>} */ ({
  era: [2, (era) => Date.UTC(era ? 2006 : -2006, 0)],
  month: [12, (month) => Date.UTC(2006, month)],
  day: [31, (day) => Date.UTC(2006, 0, day + 1)],
  weekday: [7, (day) => Date.UTC(2006, 0, day + 1)],
  hour: [24, (hour) => Date.UTC(2006, 0, 1, hour, 7)],
  dayPeriod: [24, (hour) => Date.UTC(2006, 0, 1, hour, 7)],
  minute: [60, (minute) => Date.UTC(2006, 0, 1, 0, minute)],
  second: [60, (second) => Date.UTC(2006, 0, 1, 0, 0, second)],
});

/**
 * @param {string} locale
 * @param {Zone[]} named The zones whose names are needed.
 * @returns {Tables}
 */
export function record(locale, named) {
  const formatter = (/** @type {Options} */ options) =>
    new Intl.DateTimeFormat(locale, { calendar: "gregory", timeZone: "UTC", ...options });
  const { fields, patternOf } = patternReader(formatter);
  const zone = named.length > 0 ? CHOICES.zone : {};
  // In `de-CH`, Node.js 26 aborts in `formatToParts` if a date has both an era and a weekday.
  const dates = combinations(CHOICES.date).filter((date) => Object.keys(date).length > 0 && (!date.era || (date.year && !date.weekday)));
  const times = combinations(CHOICES.time, zone, CHOICES.cycle).filter(
    (time) =>
      Boolean(time.hour) === Boolean(time.hourCycle) &&
      (time.second || !time.fractionalSecondDigits) &&
      (time.hour || time.minute || time.second),
  );
  // A weekday and a time have patterns of their own. Other dates are joined with the time.
  const weekdays = CHOICES.date.weekday.flatMap((weekday) =>
    times.filter((time) => !time.fractionalSecondDigits).map((time) => ({ weekday, ...time })),
  );
  const styles = combinations(CHOICES.style, CHOICES.cycle).filter((style) =>
    style.timeStyle ? style.hourCycle : style.dateStyle && !style.hourCycle,
  );
  const patterns = Object.fromEntries([...dates, ...times, ...weekdays, ...styles].map((options) => [keyOf(options), patternOf(options)]));

  const time = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
  const joints = dates
    .filter((date) => Object.keys(date).join() !== "weekday")
    .map((date) => [
      keyOf(date),
      patternOf({ ...date, ...time })
        .replace(patterns[keyOf(date)], DATE)
        .replace(patterns[keyOf(time)], TIME),
    ]);
  const { locale: resolved, calendar, numberingSystem } = new Intl.DateTimeFormat(locale).resolvedOptions();
  const cycleOf = (/** @type {boolean | undefined} */ hour12) => [
    String(hour12),
    formatter({ hour: "numeric", hour12 }).resolvedOptions().hourCycle,
  ];
  return {
    patterns,
    joints: Object.fromEntries(joints.filter(([, joint]) => joint.includes(DATE) && joint.includes(TIME))),
    fields,
    digits: Array.from({ length: 10 }, (_, digit) => digit.toLocaleString(locale, { numberingSystem })).join(""),
    cycles: Object.fromEntries([undefined, true, false].map(cycleOf)),
    defaults: { locale: resolved, calendar, numberingSystem },
    widensSpaces: !new Date(0).toLocaleTimeString("en-US").includes("\u202f"),
    ...recordNames(locale, named),
  };
}

/** @param {(options: Options) => Intl.DateTimeFormat} formatter */
function patternReader(formatter) {
  /** @type {Field[]} */
  const fields = [];
  /** @type {Map<string, string>} The character of each field, by its texts for the probes. */
  const characters = new Map();

  function patternOf(/** @type {Options} */ options) {
    const format = formatter(options);
    const probed = PROBES.map((time) => format.formatToParts(time));
    const resolved = /** @type {Options} */ (format.resolvedOptions());
    return probed[0]
      .map(({ type, value }, position) => {
        if (type === "literal") return value;
        const style = styleOf(type, value, resolved);
        const signature = JSON.stringify([type, style, probed.map((parts) => parts[position].value)]);
        if (!characters.has(signature)) {
          const [count, sample] = SAMPLES[type] ?? [];
          const values = sample && Array.from({ length: count }, (_, index) => format.formatToParts(sample(index))[position].value);
          characters.set(signature, String.fromCharCode(FIELD + fields.push({ type, style, values }) - 1));
        }
        return characters.get(signature);
      })
      .join("");
  }
  return { fields, patternOf };
}

function styleOf(/** @type {string} */ type, /** @type {string} */ probe, /** @type {Options} */ resolved) {
  if (type === "year") return [...probe].length === 2 ? "2-digit" : "numeric";
  if (type === "fractionalSecond") return [...probe].length;
  return resolved[type] ?? (type === "timeZoneName" ? (probe.length > 3 ? "long" : "short") : undefined);
}

/** @returns {Options[]} All ways to set or omit the options. */
function combinations(/** @type {Record<string, unknown[]>[]} */ ...groups) {
  return groups
    .flatMap((group) => Object.entries(group))
    .reduce(
      (all, [name, values]) => all.flatMap((options) => [options, ...values.map((value) => ({ ...options, [name]: value }))]),
      /** @type {Options[]} */ ([{}]),
    );
}
