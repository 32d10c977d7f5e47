// Unicode tables for the prelude. They are read from the Node.js that runs the build, and so agree with unit tests.

/** @import { Tables } from "../runtime/normalize.js" */

const LAST_CODE_POINT = 0x10ffff;

/** The end of the planes that have letters with case. */
const LAST_CASED = 0x1ffff;

/** The combining marks that sort first and last. */
const [FIRST_MARK, LAST_MARK] = ["\u0334", "\u0345"];

/** @returns {Tables} The tables of normalization, without the syllables of Hangul, which are computed. */
export function normalization() {
  /** @type {Tables} */
  const tables = { canonical: {}, compatible: {}, composed: {}, ranks: {} };
  const precedes = (/** @type {string} */ a, /** @type {string} */ b) => (b + a).normalize("NFD") !== b + a;
  const marks = [];
  for (let point = 0; point <= LAST_CODE_POINT; point++) {
    const character = String.fromCodePoint(point);
    if (/[\p{Cn}\p{Co}\p{Cs}\uac00-\ud7a3]/u.test(character)) continue;
    const [canonical, compatible] = [character.normalize("NFD"), character.normalize("NFKD")];
    if (compatible !== canonical) tables.compatible[character] = compatible;
    if (canonical !== character) {
      tables.canonical[character] = canonical;
      const parts = [...canonical];
      const last = parts.pop();
      if (character.normalize() === character) tables.composed[parts.join("").normalize() + last] = character;
    } else if (precedes(character, LAST_MARK) || precedes(FIRST_MARK, character)) {
      marks.push(character);
    }
  }
  marks.sort((a, b) => Number(precedes(b, a)) - Number(precedes(a, b)));
  let rank = 1;
  for (const [index, mark] of marks.entries()) tables.ranks[mark] = index > 0 && precedes(marks[index - 1], mark) ? ++rank : rank;
  return tables;
}

/**
 * The members of a character class for each property escape in `strings`, such as `p{L}`. Each `P` comes with its `p`.
 * @param {string[]} strings
 * @returns {Record<string, string>}
 */
export function properties(strings) {
  const found = strings.flatMap((text) => text.match(/(?<=\\)[pP]\{[\w=]+\}/g) ?? []);
  const escapes = new Set(found.flatMap((escape) => [escape, `p${escape.slice(1)}`]));
  return Object.fromEntries([...escapes].filter(isValid).map((escape) => [escape, members(new RegExp(`\\${escape}`, "u"))]));
}

/** @returns {import("../runtime/patterns.js").Cases} */
export function cases() {
  const characters = Array.from({ length: LAST_CASED + 1 }, (_, point) => String.fromCodePoint(point));
  const letters = characters.filter((character) => /\p{Changes_When_Casemapped}/u.test(character));
  const all = letters.join("");
  const groupsWith = (/** @type {string} */ flags) => {
    const groups = letters.map((letter) => all.match(new RegExp(letter, flags)) ?? []).filter((group) => group.length > 1);
    return ` ${[...new Set(groups.map((group) => group.join("")))].join(" ")} `;
  };
  return { unicode: groupsWith("giu"), legacy: groupsWith("gi") };
}

/** The classes that decide whether a sigma ends a word: letters with case, and the characters that are skipped. */
export function casing() {
  return [/(?!\p{Case_Ignorable})\p{Cased}/u, /\p{Case_Ignorable}/u].map(members);
}

function members(/** @type {RegExp} */ property) {
  const has = (/** @type {number} */ point) => point <= LAST_CODE_POINT && property.test(String.fromCodePoint(point));
  let ranges = "";
  for (let point = 0; point <= LAST_CODE_POINT; point++) {
    if (!has(point)) continue;
    const first = point;
    while (has(point + 1)) point++;
    ranges += `\\u{${first.toString(16)}}-\\u{${point.toString(16)}}`;
  }
  return ranges;
}

function isValid(/** @type {string} */ escape) {
  try {
    return Boolean(new RegExp(`\\${escape}`, "u"));
  } catch {
    return false;
  }
}
