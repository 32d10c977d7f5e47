// The engine's additions for text, compared with those of Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";
import { collation } from "../../engine/bundler/collation.js";
import { normalization } from "../../engine/bundler/unicode.js";
import { collator } from "../../engine/runtime/collator.js";
import { normalize } from "../../engine/runtime/normalize.js";
import { weigher } from "../../engine/runtime/weights.js";

const tables = normalization();
const weigh = weigher(collation(), tables.ranks);

/** Texts of up to five of the pieces, the same in each run. */
function texts(pieces, count) {
  let seed = 1;
  const below = (limit) => (seed = (seed * 48_271) % 0x7fffffff) % limit;
  return Array.from({ length: count }, () => Array.from({ length: below(6) }, () => pieces[below(pieces.length)]).join(""));
}

/** The pairs that compare differently than in Node.js. It tries neighbours in the right order, which are the hardest. */
function misordered(all, options) {
  const [own, reference] = [collator(weigh, "de", options), new Intl.Collator("de", options)];
  const sorted = all.toSorted(reference.compare);
  const pairs = sorted.slice(1).map((b, index) => [sorted[index], b]);
  return pairs.filter(([a, b]) => own.compare(a, b) !== reference.compare(a, b));
}

test("all forms of normalization agree", () => {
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
    [..."fiIﬁﬀﬃlL·ŀĿ™TMmⅣVⅠⅡⅲ.…‥ǆǅdžĳj"],
    [..."иИйії\u0306\u0323\u0301\u0308\u0334اوي\u0653\u0654\u064e\u0651\ufc60لﻻأـ"],
    [..."ཀ\u0fb2\u0f71\u0f72\u0f74\u0f80\u0f77\u0f39เกาำ\u0e4d\u0e48ເໜຫນꪵꪀᦵᦀ\u0dd9\u0dcf\u0dca"],
    [..."くクㇰｸぐかゕカーﾞ㌔キロ李𠮷吉㐀⼀一㈠()ↀ৴½\ufdd0\ufffd\ufffe\uffff"],
  ];
  for (const options of [{}, { numeric: true }, { sensitivity: "base" }, { sensitivity: "accent" }, { sensitivity: "case" }]) {
    for (const alphabet of alphabets) assert.deepEqual(misordered(texts(alphabet, 3000), options), [], JSON.stringify(options));
  }
});

test("all characters have their order, and none is an error", () => {
  const characters = Array.from({ length: 0x34000 }, (_, point) => String.fromCodePoint(point));
  assert.deepEqual(misordered([...characters, "\u{10ffff}"], { sensitivity: "base" }), []);
  assert.deepEqual(misordered(characters, {}), []);
});

test("a ligature or another special form has its place among the spellings of its parts", () => {
  const spellings = Object.entries(tables.compatible).flatMap(([one, parts]) => [one, parts, parts.toUpperCase(), parts.toLowerCase()]);
  for (const sensitivity of ["variant", "case"]) assert.deepEqual(misordered(spellings, { sensitivity }), []);
});

test("very long numbers compare in pieces", () => {
  const numbers = [253, 254, 255, 509].flatMap((length) => ["1", "9", "10"].map((digits) => "0".padEnd(length, digits)));
  assert.deepEqual(misordered(numbers, { numeric: true }), []);
});

test("an order that is not implemented is an error", () => {
  for (const locale of ["sv", "es-ES", "fr-CA", "de-u-co-phonebk", "en-US-POSIX"]) assert.throws(() => collator(weigh, locale), RangeError);
  for (const options of [{ caseFirst: "upper" }, { ignorePunctuation: true }, { sensitivity: "x" }])
    assert.throws(() => collator(weigh, "en", options), RangeError);
  assert.throws(() => collator(weigh, "en").compare("Maß", "Maſs"), RangeError);
  assert.equal(collator(weigh, "default").resolvedOptions().locale, "en-US");
});
