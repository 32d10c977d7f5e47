// `localeCompare` and `Intl.Collator` in the default order of Unicode. Another order is an error, but no text is.

import { define } from "./define.js";
import { requestedOf } from "./locales.js";
import { weigher } from "./weights.js";

/** The languages that use the default order. Canadian French compares accents backwards. */
const LOCALES = /^(?!fr-CA|.*-u-)(und|de|en|fr|ga|id|it|ms|nl|pt|sw)(-|$)/i;

/** The levels that each sensitivity compares: letters, accents, forms and case. */
const LEVELS = /** @type {Record<string, number[]>} */ ({ base: [0], accent: [0, 1], case: [0, 3], variant: [0, 1, 2] });

const DEFAULTS = {
  usage: "sort",
  sensitivity: "variant",
  ignorePunctuation: false,
  collation: "default",
  numeric: false,
  caseFirst: "false",
};

/** @param {import("./weights.js").Order} order */
export function install(order) {
  const weigh = weigher(order);
  define(String.prototype, {
    localeCompare(/** @type {unknown} */ other, /** @type {any} */ locales, /** @type {any} */ options) {
      return collator(weigh, locales, options).compare(String(this), other);
    },
  });
  // As in the standard, it works with and without `new`.
  function Collator(/** @type {any} */ locales, /** @type {any} */ options) {
    return Object.assign(Object.create(Collator.prototype), collator(weigh, locales, options));
  }
  define(globalThis, { Intl: globalThis.Intl ?? {} });
  define(Intl, { Collator });
}

/**
 * @param {ReturnType<typeof weigher>} weigh
 * @param {string | string[]} [locales]
 * @param {Record<string, unknown>} [options]
 */
export function collator(weigh, locales, options = {}) {
  const locale = requestedOf(locales)[0] ?? "en-US";
  if (!LOCALES.test(locale)) throw new RangeError(`the engine has no sort order for "${locale}": compare with < and >, or sort in SQL`);
  const resolved = {
    locale,
    ...DEFAULTS,
    sensitivity: String(options.sensitivity ?? DEFAULTS.sensitivity),
    numeric: Boolean(options.numeric),
  };
  const levels = Object.hasOwn(LEVELS, resolved.sensitivity) && LEVELS[resolved.sensitivity];
  const unsupported = /** @type {const} */ (["usage", "ignorePunctuation", "collation", "caseFirst"]).find(
    (key) => String(options[key] ?? DEFAULTS[key]) !== String(DEFAULTS[key]),
  );
  if (!levels || unsupported) {
    const key = unsupported ?? "sensitivity";
    throw new RangeError(`the engine can't compare strings with the option ${key}: ${options[key]}`);
  }
  return {
    resolvedOptions: () => ({ ...resolved }),
    compare(/** @type {unknown} */ a, /** @type {unknown} */ b) {
      if (a === b) return 0;
      const [first, second] = [weigh(String(a), resolved.numeric), weigh(String(b), resolved.numeric)];
      return levels.reduce((order, level) => order || compareLevel(first[level], second[level]), 0);
    },
  };
}

function compareLevel(/** @type {number[]} */ first, /** @type {number[]} */ second) {
  const shared = Math.min(first.length, second.length);
  for (let index = 0; index < shared; index++) if (first[index] !== second[index]) return Math.sign(first[index] - second[index]);
  return Math.sign(first.length - second.length);
}
