// Records the default sort order of Unicode by asking the Node.js that runs the build, which does not expose its weights.

import { FIRST_TIER, LATE_ACCENTS } from "../runtime/weights.js";

/** @import { Order } from "../runtime/weights.js" */

const [byLetter, byAccent, byCase, byAll] = /** @type {const} */ (["base", "accent", "case", "variant"]).map(
  (sensitivity) => new Intl.Collator("en", { sensitivity }).compare,
);

/** What is not recorded: unassigned characters, the syllables of Hangul, which decompose, and the 70,000 rare characters of Han. */
const LEFT_OUT = /[\p{Cn}\p{Co}\p{Cs}\uac00-\ud7a3\u3400-\u4dbf\u{20000}-\u{3ffff}]/u;

/** A character that sorts after all others, and one without a weight, which keeps its neighbours from sorting as one unit. */
const [BEYOND, BLOCKER] = ["\uffff", "\u034f"];

/** @returns {Order} */
export function collation() {
  const characters = charactersByUnit();
  const units = [...characters.keys()].sort(byAll);
  /** @type {string[]} The first unit of each weight, in ascending order. All others are spelled with these. */
  const letters = [];
  /** @type {string[]} */
  const marks = [];
  for (const unit of units) {
    if (byLetter(unit, "") !== 0) {
      if (isNext(unit, letters)) letters.push(unit);
    } else if (byAccent(unit, "") !== 0 && (marks.length === 0 || byAccent(unit, marks[marks.length - 1]) !== 0)) {
      marks.push(unit);
    }
  }

  const characterOf = (/** @type {string} */ unit) => characters.get(unit) ?? unit;
  const plain = new Set([...letters, ...marks]);
  /** @type {Order["variants"]} */
  const variants = {};
  const [accentRank, formRank] = [ranker(byAccent), ranker(byAll)];
  for (const unit of units.filter((unit) => !plain.has(unit))) {
    const parts = spell(unit, letters, marks);
    const bare = parts.filter((part) => part !== BEYOND).join(BLOCKER);
    const accent = parts.includes(BEYOND) ? LATE_ACCENTS[Math.min(accentRank(unit, bare), LATE_ACCENTS.length - 1)] : "";
    const tier = FIRST_TIER + 2 * formRank(unit, bare, accent) + Number(byCase(unit, bare) !== 0);
    variants[characterOf(unit)] = String.fromCharCode(tier) + parts.map(characterOf).join("").replace(BEYOND, accent);
  }
  return {
    runs: runsOf(letters.map(characterOf)),
    marks: marks.map(characterOf).join(""),
    variants,
    composed: Object.fromEntries([...characters].filter(([unit, character]) => unit !== character)),
    digits: units.filter((unit) => /\p{Nd}/u.test(unit)).join(""),
  };
}

/**
 * The units, each with its character: those that don't decompose, and decompositions with a weight of their own, such as that of `й`.
 * @returns {Map<string, string>}
 */
function charactersByUnit() {
  const characters = new Map();
  for (let point = 0; point < 0xf0000; point++) {
    const character = String.fromCodePoint(point);
    if (LEFT_OUT.test(character)) continue;
    const parts = [...character.normalize("NFD")];
    if (parts[0] === character || byLetter(character, parts.join(BLOCKER)) !== 0) characters.set(parts.join(""), character);
  }
  return characters;
}

/** Numbers the units that have the same spelling and group. It must get them in ascending order. One that equals its spelling is 0. */
function ranker(/** @type {(a: string, b: string) => number} */ compare) {
  /** @type {Map<string, [unit: string, rank: number]>} */
  const latest = new Map();
  return (/** @type {string} */ unit, /** @type {string} */ spelling, group = "") => {
    const [previous, before] = latest.get(spelling + group) ?? [spelling, 0];
    const rank = before + Number(compare(unit, previous) !== 0);
    latest.set(spelling + group, [unit, rank]);
    return rank;
  };
}

/** Whether a unit comes after all texts that start with the last letter. `æ` does not, since it sorts as `ae`. */
function isNext(/** @type {string} */ unit, /** @type {string[]} */ letters) {
  return letters.length === 0 || byLetter(unit, letters[letters.length - 1] + BEYOND) > 0;
}

/** The letters and marks that sort as a unit does, apart from case. `BEYOND` stands for an accent that follows all marks. */
function spell(/** @type {string} */ unit, /** @type {string[]} */ letters, /** @type {string[]} */ marks) {
  /** @type {string[]} */
  const spelling = [];
  const textWith = (/** @type {number} */ position, /** @type {string} */ part) => spelling.toSpliced(position, 0, part).join(BLOCKER);
  // The longest expansion in Unicode has 18 letters.
  while (spelling.length < 18 && byLetter(unit, spelling.join(BLOCKER)) > 0) {
    const letter = lastOf(letters, (letter) => byLetter(textWith(spelling.length, letter), unit) <= 0);
    if (!letter) break;
    spelling.push(letter);
  }
  for (let position = Math.min(1, spelling.length); position <= spelling.length && spelling.length < 36; position++) {
    if (byAccent(unit, spelling.join(BLOCKER)) <= 0) break;
    const mark = lastOf(marks, (mark) => byAccent(textWith(position, mark), unit) <= 0);
    if (!mark) continue;
    spelling.splice(position, 0, mark);
    if (mark === marks.at(-1) && byAccent(unit, spelling.join(BLOCKER)) > 0) return spelling.with(position, BEYOND);
  }
  return spelling;
}

/** The last of the parts that fit, which must come before all others. */
function lastOf(/** @type {string[]} */ parts, /** @type {(part: string) => boolean} */ fits) {
  let [low, high] = [0, parts.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (fits(parts[middle])) low = middle + 1;
    else high = middle;
  }
  return parts[low - 1];
}

/** @returns {Order["runs"]} */
function runsOf(/** @type {string[]} */ letters) {
  const points = letters.map((letter) => Number(letter.codePointAt(0)));
  const starts = [...points.keys()].filter((rank) => points[rank] !== points[rank - 1] + 1);
  return starts
    .map((rank, index) => [points[rank], (starts[index + 1] ?? points.length) - rank, rank])
    .sort(([a], [b]) => a - b)
    .flat();
}
