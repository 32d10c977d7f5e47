// `localeCompare` and `Intl.Collator` for Latin script, in the default order of Unicode. Any other text or order is an error.

import { define } from "./define.js";

/** The characters and the accents in ascending order. The last accent stands for that of a ligature. */
const BASES = "\t\n\v\f\r _-–—,;:!¡?¿.'\"«»()[]{}§¶@*/\\&#%`^°©®+±÷×<=>¬|~¢$£¥€0123456789abcdefghijklmnopqrstuvwxyz";
const ACCENTS = "\u0301\u0300\u0306\u0302\u030c\u030a\u0308\u030b\u0303\u0307\u0338\u0327\u0328\u0304\u0335\u0309\u031b\u0323\u0326\uffff";

/** The characters that sort as accented ones, although they don't decompose. */
const EXPANSIONS = /** @type {Record<string, string>} */ ({
  ß: "s\uffffs",
  æ: "a\uffffe",
  œ: "o\uffffe",
  ø: "o\u0338",
  ł: "l\u0335",
  đ: "d\u0335",
  "’": "'\uffff",
});

/** The languages that use the default order. Canadian French compares accents backwards. */
const LOCALES = /^(?!fr-CA|.*-u-)(und|de|en|fr|ga|id|it|ms|nl|pt|sw)(-|$)/i;

/** The levels that each sensitivity compares: letters, accents and case. */
const LEVELS = /** @type {Record<string, number[]>} */ ({ base: [0], accent: [0, 1], case: [0, 2], variant: [0, 1, 2] });

const DEFAULTS = {
  usage: "sort",
  sensitivity: "variant",
  ignorePunctuation: false,
  collation: "default",
  numeric: false,
  caseFirst: "false",
};

export function install() {
  define(String.prototype, {
    localeCompare(/** @type {unknown} */ other, /** @type {any} */ locales, /** @type {any} */ options) {
      return collator(locales, options).compare(String(this), other);
    },
  });
  // As in the standard, it works with and without `new`.
  function Collator(/** @type {any} */ locales, /** @type {any} */ options) {
    return Object.assign(Object.create(Collator.prototype), collator(locales, options));
  }
  define(globalThis, { Intl: globalThis.Intl ?? {} });
  define(Intl, { Collator });
}

/**
 * @param {string | string[]} [locales]
 * @param {Record<string, unknown>} [options]
 */
export function collator(locales, options = {}) {
  const locale = String([locales].flat()[0] ?? "en-US");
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
      return levels.reduce((order, level) => order || Number(first[level] > second[level]) - Number(first[level] < second[level]), 0);
    },
  };
}

/** A string for each level, which can be compared by its code units. */
function weigh(/** @type {string} */ text, /** @type {boolean} */ isNumeric) {
  const unit = String.fromCharCode;
  let [letters, accents, cases] = ["", "", ""];
  for (const token of text.normalize("NFD").match(isNumeric ? /\d+|[^]/gu : /[^]/gu) ?? []) {
    if (isNumeric && /\d/.test(token)) {
      const digits = token.replace(/^0+/, "");
      [letters, accents, cases] = [letters + unit(BASES.indexOf("0"), digits.length) + digits, `${accents}\0`, `${cases}\0`];
      continue;
    }
    const lower = token.toLowerCase();
    for (const character of EXPANSIONS[lower] ?? lower) {
      const [base, accent] = [BASES.indexOf(character), ACCENTS.indexOf(character)];
      if (base < 0 && accent < 0) throw new RangeError(`the engine has no sort order for "${token}": compare with < and >, or sort in SQL`);
      accents += unit(accent + 1);
      if (base >= 0) [letters, cases] = [letters + unit(base), cases + unit(Number(lower !== token))];
    }
  }
  return [letters, accents, cases];
}
