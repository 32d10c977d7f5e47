// Installs `Intl.DateTimeFormat`, and the methods of dates that use it.

import { formatter } from "../dates/format.js";
import { indexZones } from "../dates/zones.js";
import { define } from "./define.js";
import { choose } from "./locales.js";

/** @import { Options, Tables } from "../dates/tables.js" */

/** @type {[name: string, parts: ("date" | "time")[]][]} */
const METHODS = [
  ["toLocaleString", ["date", "time"]],
  ["toLocaleDateString", ["date"]],
  ["toLocaleTimeString", ["time"]],
];

/**
 * @param {[locales: string[], Tables][]} groups
 * @param {import("../dates/zones.js").Packed} packed
 */
export function install(groups, packed) {
  const locales = Object.fromEntries(
    groups.flatMap(([tags, tables]) => tags.map((locale) => [locale, { ...tables, defaults: { ...tables.defaults, locale } }])),
  );
  const [zones, supported] = [indexZones(packed), Object.keys(locales)];
  const tablesOf = (/** @type {unknown} */ requested) => {
    const [locale, extension] = choose(requested, supported);
    if (extension) throw new RangeError(`the extension of "${locale}${extension}" is not supported in a component: use options`);
    return locales[locale];
  };

  // As in the standard, it works with and without `new`.
  function DateTimeFormat(/** @type {unknown} */ requested, /** @type {Options} */ options = {}) {
    return Object.assign(
      Object.create((new.target ?? DateTimeFormat).prototype),
      formatter(tablesOf(requested), zones, options, ["date", "time"], ["date"]),
    );
  }
  DateTimeFormat.supportedLocalesOf = (/** @type {unknown} */ requested = []) =>
    [requested].flat().filter((tag) => supported.includes(String(tag)));
  define(globalThis, { Intl: globalThis.Intl ?? {} });
  define(Intl, { DateTimeFormat });

  for (const [name, parts] of METHODS) {
    /** @this {Date} */
    const format = function (/** @type {unknown} */ requested, /** @type {Options} */ options = {}) {
      return Number.isNaN(this.getTime()) ? "Invalid Date" : formatter(tablesOf(requested), zones, options, parts, parts).format(this);
    };
    define(Date.prototype, { [name]: format });
  }
}
