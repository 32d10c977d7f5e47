// The one locale matcher of all FormatJS polyfills. A search for a similar locale needs large tables, so this one only drops subtags.

// @ts-expect-error The build installs it.
import * as matcher from "@formatjs/intl-localematcher";

/** @type {(available: unknown, requested: string[], options: object, ...rest: unknown[]) => unknown} */
export const ResolveLocale = (available, requested, options, ...rest) =>
  matcher.ResolveLocale(available, requested, { ...options, localeMatcher: "lookup" }, ...rest);

/** @type {(available: unknown, requested: string[], kind: string, ...rest: unknown[]) => unknown} */
export const FilterLocales = (available, requested, _kind, ...rest) => matcher.FilterLocales(available, requested, "lookup", ...rest);

/** `NumberFormat` calls it to find the plural rules of a regional locale. */
export function match(/** @type {string[]} */ [locale], /** @type {string[]} */ available, /** @type {string} */ fallback) {
  return available.find((language) => locale.startsWith(`${language}-`)) ?? fallback;
}
