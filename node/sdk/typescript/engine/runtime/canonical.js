// Runs before the polyfills of FormatJS. They get only locales that are canonical already, so they can do without the large tables for that.

import { define } from "./define.js";

define(globalThis, { Intl: {} });
Object.defineProperty(Intl, Symbol.for("@formatjs/intlCanonicalizeLocaleList"), { value: canonicalize, configurable: true });

function canonicalize(/** @type {unknown} */ locales = []) {
  return [locales].flat();
}
