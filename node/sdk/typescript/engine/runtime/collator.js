// `localeCompare` and `Intl.Collator` in the default order of Unicode. Another order is an error.

import { define } from "./define.js";
import { requestedOf } from "./locales.js";
import { FIRST_LATE_ACCENT, weigher } from "./weights.js";

/** @import { Order, Weights } from "./weights.js" */

/** The languages that use the default order. Canadian French compares accents backwards, and POSIX has the order of ASCII. */
const LOCALES = /^(?!fr-(Latn-)?CA|.*-u-|.*-posix)(und|de|en|fr|ga|id|it|ms|nl|pt|sw)(-|$)/i;

const [LETTERS, ACCENTS, FORMS, CASES] = [0, 1, 2, 3];

/** @type {Record<string, number[]>} The levels that each sensitivity compares. */
const LEVELS = { base: [LETTERS], accent: [LETTERS, ACCENTS], case: [LETTERS, CASES], variant: [LETTERS, ACCENTS, FORMS] };

const DEFAULTS = {
  usage: "sort",
  sensitivity: "variant",
  ignorePunctuation: false,
  collation: "default",
  numeric: false,
  caseFirst: "false",
};

/**
 * @param {Order} order
 * @param {Record<string, number>} classes The order of the combining classes.
 */
export function install(order, classes) {
  const weigh = weigher(order, classes);
  define(String.prototype, {
    localeCompare(/** @type {unknown} */ other, /** @type {any} */ locales, /** @type {any} */ options) {
      return collator(weigh, locales, options).compare(String(this), other);
    },
  });
  // As in the standard, it works with and without `new`.
  function Collator(/** @type {any} */ locales, /** @type {any} */ options) {
    return Object.assign(Object.create((new.target ?? Collator).prototype), collator(weigh, locales, options));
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
  const unsupported = /** @type {const} */ (["usage", "ignorePunctuation", "collation", "caseFirst"]).find((key) =>
    key === "ignorePunctuation" ? options[key] : String(options[key] ?? DEFAULTS[key]) !== DEFAULTS[key],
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
      const order = levels.reduce((order, level) => (order === 0 ? compareLevel(first, second, level) : order), 0);
      if (!Number.isNaN(order)) return order;
      throw new RangeError(
        `the engine can't order "${a}" and "${b}", which differ only in overlapping ligatures: compare their NFKD forms`,
      );
    },
  };
}

/** The order at one level. It is `NaN` if it depends on weights that are known only among the variants of one spelling. */
function compareLevel(/** @type {Weights} */ a, /** @type {Weights} */ b, /** @type {number} */ level) {
  const [first, second] = [a.levels[level], b.levels[level]];
  const overlaps = (/** @type {number} */ index) => a.origins[index] && b.origins[index] && a.origins[index] !== b.origins[index];
  const shared = Math.min(first.length, second.length);
  for (let index = 0; index < shared; index++) {
    if (level === ACCENTS && first[index] >= FIRST_LATE_ACCENT && second[index] >= FIRST_LATE_ACCENT && overlaps(index)) return NaN;
    if (first[index] !== second[index]) return level === FORMS && overlaps(index) ? NaN : Math.sign(first[index] - second[index]);
  }
  return Math.sign(first.length - second.length);
}
