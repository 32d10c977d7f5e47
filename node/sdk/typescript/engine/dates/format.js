// `Intl.DateTimeFormat` for the Gregorian calendar. Options that the tables lack are an error.

import { CHOICES, DATE, FIELD, OPTIONS, TIME, keyOf, pick, zoneKey } from "./tables.js";

/** @import { Field, Options, Tables } from "./tables.js" */
/** @import { Zone } from "./zones.js" */

/** The value of each field that has a table of texts. The date's fields in UTC are those of the local time. */
const VALUES = /** @type {Record<string, (local: Date) => number>} */ ({
  era: (local) => Number(local.getUTCFullYear() > 0),
  month: (local) => local.getUTCMonth(),
  day: (local) => local.getUTCDate() - 1,
  weekday: (local) => local.getUTCDay(),
  hour: (local) => local.getUTCHours(),
  dayPeriod: (local) => local.getUTCHours(),
  minute: (local) => local.getUTCMinutes(),
  second: (local) => local.getUTCSeconds(),
});

const DEFAULTS = {
  date: { year: "numeric", month: "numeric", day: "numeric" },
  time: { hour: "numeric", minute: "numeric", second: "numeric" },
};

/**
 * @param {Tables} tables
 * @param {Map<string, Zone>} zones
 * @param {Options} given
 * @param {("date" | "time")[]} required Unless one of these groups has an option, the `defaults` apply.
 * @param {("date" | "time")[]} defaults
 */
export function formatter(tables, zones, given, required, defaults) {
  const options = complete(tables, given, required, defaults);
  const zone = zones.get(String(given.timeZone ?? "UTC").toLowerCase());
  if (!zone) throw new RangeError(`the time zone "${given.timeZone}" is unknown: use a name such as Europe/Berlin`);
  const parts = partsOf(tables, options);

  /** @type {(date?: Date | number) => { type: string, value: string }[]} */
  const formatToParts = (date = Date.now()) => {
    const time = new Date(Number(date)).getTime();
    const local = new Date(Number.isNaN(time) ? NaN : time + zone.offsetAt(time));
    if (Number.isNaN(local.getTime())) throw new RangeError("Invalid time value");
    return parts.map((part) => {
      if (typeof part === "string") return { type: "literal", value: part };
      const style = options.timeZoneName ?? part.style;
      return { type: part.type, value: part.type === "timeZoneName" ? nameOf(tables, zone, style, time) : textOf(tables, part, local) };
    });
  };
  return {
    formatToParts,
    format(/** @type {Date | number | undefined} */ date) {
      const text = formatToParts(date)
        .map(({ value }) => value)
        .join("");
      return tables.widensSpaces ? text.replaceAll("\u202f", " ") : text;
    },
    resolvedOptions() {
      const { hourCycle } = options;
      const fields = parts.flatMap((part) =>
        typeof part === "string" || !part.style ? [] : [[part.type.replace("lSecond", "lSecondDigits"), part.style]],
      );
      const chosen =
        options.dateStyle || options.timeStyle
          ? pick(options, CHOICES.style)
          : { ...Object.fromEntries(fields), ...pick(options, CHOICES.zone) };
      return {
        ...tables.defaults,
        calendar: "gregory",
        timeZone: zone.name,
        ...(hourCycle && { hourCycle, hour12: hourCycle < "h2" }),
        ...chosen,
      };
    },
  };
}

/** @type {(tables: Tables, given: Options, required: ("date" | "time")[], defaults: ("date" | "time")[]) => Options} */
function complete(tables, given, required, defaults) {
  const { calendar, numberingSystem } = tables.defaults;
  const fixed = { calendar: "gregory", numberingSystem, dayPeriod: undefined, formatMatcher: "best fit" };
  for (const [name, values] of [...OPTIONS, ...Object.entries(fixed).map(([name, value]) => /** @type {const} */ ([name, [value]]))]) {
    const value = given[name] ?? (name === "calendar" ? calendar : undefined);
    if (value !== undefined && !values.some((one) => one === value))
      throw new RangeError(`the option ${name}: "${value}" is invalid, or not supported in a component`);
  }

  const options = pick(given, CHOICES.date, CHOICES.time, CHOICES.zone, CHOICES.style);
  const has = (/** @type {object} */ group) => Object.keys(group).some((name) => name !== "era" && name in options);
  if (has(CHOICES.style)) {
    const isMixed = Object.keys(options).some((name) => !(name in CHOICES.style));
    const isExcluded = /** @type {const} */ (["date", "time"]).some((group) => options[`${group}Style`] && !required.includes(group));
    if (isMixed || isExcluded) throw new TypeError(`the options ${Object.keys(options).join(", ")} can't be used here, or not together`);
  } else if (!required.some((group) => has(CHOICES[group]))) {
    Object.assign(options, ...defaults.map((group) => DEFAULTS[group]));
  }
  const cycle = given.hour12 === undefined ? (given.hourCycle ?? tables.cycles.undefined) : tables.cycles[String(Boolean(given.hour12))];
  return options.hour || options.timeStyle ? { ...options, hourCycle: cycle } : options;
}

/** @returns {(string | Field)[]} */
function partsOf(/** @type {Tables} */ { patterns, joints, fields }, /** @type {Options} */ options) {
  const [date, time] = [keyOf(pick(options, CHOICES.date)), keyOf(pick(options, CHOICES.time, CHOICES.zone, CHOICES.cycle))];
  const isZoneAlone = time === keyOf(pick(options, CHOICES.zone));
  const timePattern = isZoneAlone ? String.fromCharCode(FIELD + fields.findIndex(({ type }) => type === "timeZoneName")) : patterns[time];
  const pattern = patterns[keyOf(options)] ?? (timePattern && joints[date]?.replace(DATE, patterns[date]).replace(TIME, timePattern));
  if (!pattern) throw new RangeError(`this combination of options is not supported in a component: ${JSON.stringify(options)}`);
  return (pattern.match(/[\ue000-\uefff]|[^\ue000-\uefff]+/g) ?? []).map((part) => fields[part.charCodeAt(0) - FIELD] ?? part);
}

function textOf(/** @type {Tables} */ tables, /** @type {Field} */ { type, style, values }, /** @type {Date} */ local) {
  if (values) return values[VALUES[type](local)];
  const year = local.getUTCFullYear() > 0 ? local.getUTCFullYear() : 1 - local.getUTCFullYear();
  const fraction = String(local.getUTCMilliseconds()).padStart(3, "0").slice(0, Number(style));
  const number = type !== "year" ? fraction : style === "2-digit" ? String(year % 100).padStart(2, "0") : String(year);
  const digits = [...tables.digits];
  return number.replace(/\d/g, (digit) => digits[Number(digit)]);
}

function nameOf(/** @type {Tables} */ tables, /** @type {Zone} */ zone, /** @type {string} */ style, /** @type {number} */ time) {
  const isRecorded = style.endsWith("Offset") || time >= tables.namedSince[zone.name];
  const name = isRecorded && tables.zoneNames[zoneKey(style, zone.name, zone.offsetAt(time))];
  if (!name) throw new RangeError(`the component has no ${style} name for ${zone.name} on ${new Date(time).toISOString()}`);
  return name;
}
