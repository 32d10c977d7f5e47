// The engine's additions for text, compared with those of Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";
import { collation } from "../../engine/bundler/collation.js";
import { normalization, properties } from "../../engine/bundler/unicode.js";
import { collator } from "../../engine/runtime/collator.js";
import { normalize } from "../../engine/runtime/normalize.js";
import { expand } from "../../engine/runtime/regexp.js";
import { weigher } from "../../engine/runtime/weights.js";

const weigh = weigher(collation());

/** Texts of up to five of the pieces, the same in each run. */
function texts(pieces, count) {
  let seed = 1;
  const below = (limit) => (seed = (seed * 48_271) % 0x7fffffff) % limit;
  return Array.from({ length: count }, () => Array.from({ length: below(6) }, () => pieces[below(pieces.length)]).join(""));
}

test("all forms of normalization agree", () => {
  const tables = normalization();
  const single = [tables.canonical, tables.compatible, tables.composed].flatMap(Object.keys);
  const mixed = texts([..."aesΑωéạṩ가각\u1100\u1161\u11a8\u0301\u0307\u0323\u0328\u031b\u0345\u0344\u0f73\u0b47\u0b3e"], 5000);
  for (const text of [...single, ...mixed, ...texts(["a", ...Object.keys(tables.ranks)], 5000)]) {
    for (const form of ["NFC", "NFD", "NFKC", "NFKD"])
      assert.equal(normalize(text, form, tables), text.normalize(form), `${form} of ${escape(text)}`);
  }
});

test("strings compare as in Node.js", () => {
  const ascii = Array.from({ length: 95 }, (_, index) => String.fromCharCode(32 + index));
  const alphabets = [
    [...ascii, ..."\t\n–—¡¿’«»§¶°©®±÷×¬¢£¥€"],
    [..."aAeEsSoOäÄéèßẞæÆœøØöǫơ"],
    [..."a0019 .é"],
    [..."aáàăâǎåäãȧąāảạőşșłđld"],
    [..."iIıİmµμ2²3 \u00a0\u202f\u00ad'‘’\"“”„‑-þð😀👍🏽❤\ufe0f\u200d٢"],
    [..."иИйЙеёїіαάΣσςאבاأب李王中あアか가각한กเขकि\ue000"],
  ];
  for (const options of [{}, { numeric: true }, { sensitivity: "base" }, { sensitivity: "accent" }, { sensitivity: "case" }]) {
    const [own, reference] = [collator(weigh, "de", options), new Intl.Collator("de", options)];
    for (const alphabet of alphabets) {
      // Neighbours in the right order are the hardest pairs.
      const sorted = texts(alphabet, 3000).sort(reference.compare);
      for (const [index, b] of sorted.slice(1).entries()) {
        assert.equal(own.compare(sorted[index], b), reference.compare(sorted[index], b), JSON.stringify([sorted[index], b, options]));
      }
    }
  }
});

test("all characters have the order of their letters, and none is an error", () => {
  const [own, reference] = [collator(weigh, "en", { sensitivity: "base" }), new Intl.Collator("en", { sensitivity: "base" })];
  const characters = Array.from({ length: 0x20000 }, (_, point) => String.fromCodePoint(point));
  // Rare characters of Han follow all others.
  const isRanked = (character) => !/[\p{C}\u3400-\u4dbf\u{20000}-\u{3ffff}\ufffd]/u.test(character.normalize("NFKD"));
  const sorted = characters.filter(isRanked).sort(reference.compare);
  const wrong = sorted.slice(1).filter((b, index) => own.compare(sorted[index], b) !== reference.compare(sorted[index], b));
  assert.deepEqual(wrong, []);
  for (const text of ["\u3400", "𠮷", "\ud800", "\u{10ffff}"]) assert.equal(own.compare("z", text), -1);
});

test("an order that is not implemented is an error", () => {
  for (const locale of ["sv", "es-ES", "fr-CA", "de-u-co-phonebk"]) assert.throws(() => collator(weigh, locale), RangeError);
  for (const options of [{ caseFirst: "upper" }, { ignorePunctuation: true }, { sensitivity: "x" }])
    assert.throws(() => collator(weigh, "en", options), RangeError);
  assert.equal(collator(weigh, "default").resolvedOptions().locale, "en-US");
});

test("property escapes match the same after their expansion", () => {
  const patterns = [
    ["\\p{L}+", "gu"],
    ["[^\\P{Lu}\\]]|\\\\p\\{L\\}", "gu"],
    ["[\\p{L}--[\\p{Script=Greek}]]", "gv"],
  ];
  const classes = properties(patterns.map(([pattern]) => pattern));
  const text = "aÄ] Ωω 李𠮷 \\p{L} 1😀\ud800";
  for (const [pattern, flags] of patterns) {
    const expanded = expand(pattern, flags, classes);
    assert.doesNotMatch(expanded, /\\[pP]\{/);
    assert.deepEqual(text.match(new RegExp(expanded, flags)), text.match(new RegExp(pattern, flags)));
  }
  assert.throws(() => expand("\\p{N}", "u", classes), SyntaxError);
});
