// Records what Node.js calls the time zones. It runs during the build.

import { CHOICES, zoneKey } from "./tables.js";

/** @import { Tables } from "./tables.js" */
/** @import { Zone } from "./zones.js" */

/** A date in each half of a year, from 2037 back to 1970. The first two give the names under a zone's present rules. */
const DATES = Array.from({ length: 136 }, (_, index) => Date.UTC(2037, 6 - 6 * index, 15));
const PRESENT = DATES.slice(0, 2);

/** @type {Map<string, number | undefined>} The results of `since`, which are the same for all locales. */
const starts = new Map();

/**
 * @param {string} locale
 * @param {Zone[]} zones
 * @returns {Pick<Tables, "zoneNames" | "namedSince">}
 */
export function recordNames(locale, zones) {
  /** @type {Pick<Tables, "zoneNames" | "namedSince">} */
  const { zoneNames, namedSince } = { zoneNames: {}, namedSince: {} };
  for (const zone of zones) {
    if (!starts.has(zone.name)) starts.set(zone.name, since(zone));
    const start = starts.get(zone.name);
    if (start === undefined) continue;
    namedSince[zone.name] = start;
    for (const style of CHOICES.zone.timeZoneName) {
      const keys = PRESENT.map((time) => zoneKey(style, zone.name, zone.offsetAt(time)));
      if (keys.every((key) => key in zoneNames)) continue;
      const nameAt = namer(locale, zone, style);
      for (const [index, key] of keys.entries()) zoneNames[key] = nameAt(PRESENT[index]);
    }
  }
  return { zoneNames, namedSince };
}

/** The time from which a zone has had its present names; `undefined` if Node.js lacks the zone, or has other rules for it. */
function since(/** @type {Zone} */ zone) {
  try {
    const clock = new Intl.DateTimeFormat("sv", { timeZone: zone.name, dateStyle: "short", timeStyle: "medium" });
    if (PRESENT.some((time) => Date.parse(`${clock.format(time)}Z`) !== time + zone.offsetAt(time))) return undefined;
  } catch {
    return undefined;
  }
  const nameAt = namer("en", zone, "long");
  const names = new Map(PRESENT.map((time) => [zone.offsetAt(time), nameAt(time)]));
  const other = DATES.findIndex((time) => names.get(zone.offsetAt(time)) !== nameAt(time));
  return other < 0 ? 0 : DATES[Math.max(other - 1, 0)];
}

/** @returns {(time: number) => string} */
function namer(/** @type {string} */ locale, /** @type {Zone} */ zone, /** @type {any} */ timeZoneName) {
  const format = new Intl.DateTimeFormat(locale, { timeZone: zone.name, timeZoneName, hour: "numeric" });
  return (time) => format.formatToParts(time).find(({ type }) => type === "timeZoneName")?.value ?? "";
}
