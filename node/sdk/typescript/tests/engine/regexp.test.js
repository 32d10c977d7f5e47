// The rewriting of regular expressions, compared with the results of Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";
import { cases, properties } from "../../engine/bundler/unicode.js";
import { expandCases, expandProperties, needsCases } from "../../engine/runtime/patterns.js";
import { install } from "../../engine/runtime/regexp.js";

const Native = RegExp;
const groups = cases();
const letters = Array.from({ length: 0x20000 }, (_, point) => String.fromCodePoint(point)).filter((one) => /\p{CWCM}/u.test(one));
const classes = properties([String.raw`\p{L} \P{Lu} \p{Script=Greek}`]);
install(classes, groups);

/** Without the flag `i`, only the rewriting can match another case. */
function caseless(pattern, mode) {
  const { source } = expandCases(expandProperties(pattern, mode, classes), `i${mode}`, mode ? groups.unicode : groups.legacy);
  return new Native(source, `g${mode}`);
}

test("each letter matches all its cases, by itself and in a class", () => {
  const text = letters.join("");
  for (const mode of ["", "u", "v"]) {
    // Without `u` or `v`, the engine is right about ASCII, and a character beyond the first plane is two.
    for (const letter of mode ? letters : letters.filter((one) => one > "z" && one.length === 1)) {
      const expected = text.match(new Native(letter, `gi${mode}`));
      for (const pattern of [letter, `[${letter}]`])
        assert.deepEqual(text.match(caseless(pattern, mode)), expected, `/${pattern}/i${mode}`);
    }
  }
});

test("escapes, ranges and complements match all cases", () => {
  const text = "kK\u212a sſ-^ ßẞ åÅ\u212b σςΣ იᲘ 𐐀𐐨 ıİi_1";
  const patterns = String.raw`\w+ \W \b. .\b [\w-] [^\W] [^a-z] [-k] [^^k] [--k] \u212a \x6b \u{10400} \ud801\udc28 (?<k>s)|(?<=k). \P{Lu} [^\p{L}]`;
  for (const pattern of patterns.split(" "))
    assert.deepEqual(text.match(caseless(pattern, "u")), text.match(new Native(pattern, "giu")), pattern);
  for (const pattern of ["[[a-z]--K]", "[[a-z]&&K]", "\\P{Lu}"])
    assert.deepEqual(text.match(caseless(pattern, "v")), text.match(new Native(pattern, "giv")), pattern);
});

test("a modifier changes only its group", () => {
  assert.equal(expandCases("k(?i:k(?-i:k))k", "u", groups.unicode).source, "k(?i:[Kk\u212a](?-i:k))k");
});

test("a pattern of ASCII without the flag u stays as it is", () => {
  assert.deepEqual([needsCases("[a-z]+", "gi"), needsCases("é", "u"), needsCases("é", "i")], [false, false, true]);
  assert.equal(expandCases("<(b|i)>.*</\\1>", "i", groups.legacy).repeatsLetters, false);
});

test("a backreference matches all cases, and the match is the original text", () => {
  const [own, reference] = [RegExp, Native].map((make) => new make("(?<word>\\S+)-\\k<word>", "dgiu"));
  const text = "x \u212aი-kᲘ 𐐨-𐐀 ı-i";
  assert.ok(Object.hasOwn(own, "exec"));
  assert.deepEqual([...text.matchAll(own)], [...text.matchAll(reference)]);
  assert.deepEqual([text.split(own), text.replace(own, "$<word>")], [text.split(reference), text.replace(reference, "$<word>")]);
});

test("a rewritten expression and its copies show the author's source", () => {
  const own = new RegExp("k\\p{L}", "iu");
  assert.deepEqual([own.source, String(new RegExp(own)), RegExp(own) === own], ["k\\p{L}", "/k\\p{L}/iu", true]);
  assert.deepEqual([new RegExp(own, "u").test("Ka"), own.constructor === RegExp, own.compile("a").source], [false, true, "a"]);
});

test("a subclass keeps its methods and its constructor", () => {
  const [own, reference] = [RegExp, Native].map((Base) => {
    class Tagging extends Base {
      exec(text) {
        const match = super.exec(text);
        return match && Object.assign(match, { tag: "found" });
      }
      [Symbol.replace](text, replacement) {
        return `<${super[Symbol.replace](text, replacement)}>`;
      }
    }
    return ["giu", "gv", "g"].map((flags) => {
      const twice = new Tagging("(.)\\1", flags);
      return [twice.constructor === Tagging, [..."éÉ aa".matchAll(twice)], "éÉ aa".replace(twice, "$1")];
    });
  });
  assert.deepEqual(own, reference);
  assert.equal(Object.hasOwn(new (class extends RegExp {})("(.)\\1", "i"), "exec"), false);
});

test("a subclass is copied through its species", () => {
  class Global extends RegExp {
    static [Symbol.species] = RegExp;
    constructor(pattern) {
      super(pattern, "gv");
    }
  }
  assert.deepEqual("ab,cd".split(new Global(",")), ["ab", "cd"]);
});

test("a rewritten expression behaves as an ordinary one", () => {
  const twice = Object.freeze(new RegExp("(.)\\1\\(?i", "i"));
  assert.deepEqual([twice.constructor === RegExp, twice.test("éÉi")], [true, true]);
  assert.equal("a😀".replaceAll(new RegExp("", "gv"), "-"), "-a-😀-");
  for (const pattern of [null, undefined, "\\d/\\p{L}\n\\\\d", { [Symbol.match]: true, source: "é" }])
    assert.equal(new RegExp(pattern, "iu").source, new Native(pattern, "iu").source);
  assert.throws(() => new RegExp(/é/i, null), SyntaxError);
});

test("making an expression that needs no rewriting keeps the last match", () => {
  /(b)/.test("abc");
  assert.deepEqual([new RegExp("x", "u").source, RegExp.$1], ["x", "b"]);
});

test("what can't be rewritten is an error", () => {
  for (const [pattern, flags] of [
    ["[\\q{ab}]", "iv"],
    ["\\p{N}", "u"],
    ["[\\w-z]", "iu"],
    ["[\\p{L}-z]", "u"],
  ])
    assert.throws(() => new RegExp(pattern, flags), SyntaxError, pattern);
  assert.throws(() => expandCases("(.)(?i:\\1)", "u", groups.unicode), SyntaxError);
});

test("property escapes match the same after their expansion", () => {
  const patterns = [
    ["\\p{L}+", "gu"],
    ["[^\\P{Lu}\\]]|\\\\p\\{L\\}", "gu"],
    ["[\\p{L}--[\\p{Script=Greek}]]", "gv"],
  ];
  const text = "aÄ] Ωω 李𠮷 \\p{L} 1😀\ud800";
  for (const [pattern, flags] of patterns) {
    const expanded = expandProperties(pattern, flags, classes);
    assert.doesNotMatch(expanded, /\\[pP]\{/);
    assert.deepEqual(text.match(new Native(expanded, flags)), text.match(new Native(pattern, flags)));
  }
});
