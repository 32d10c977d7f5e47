// Records the default sort order of Unicode by asking the Node.js that runs the build, which does not expose its weights.
//
// Most characters are letters or marks with a weight of their own. Each other one is spelled with those, level by level:
// first its letters, then its accents, and then the form and the case of each.

import { FIRST_WEIGHT, LATE_ACCENT, UNASSIGNED } from "../runtime/weights.js";

/** @import { Order } from "../runtime/weights.js" */
/** @typedef {(a: string, b: string) => number} Compare */

const [byLetter, byAccent, byCase, byAll] = /** @type {const} */ (["base", "accent", "case", "variant"]).map(
  (sensitivity) => new Intl.Collator("en", { sensitivity }).compare,
);

/** The characters that are not recorded: unassigned ones, which sort by code point, and the syllables of Hangul, which decompose. */
const LEFT_OUT = /[\p{Cn}\p{Co}\p{Cs}\uac00-\ud7a3]/u;

/** The characters that sort before and after all others. */
const [BEFORE, BEYOND] = ["\ufffe", "\uffff"];

/** A character without a weight, which keeps its neighbours from sorting as one unit. */
const BLOCKER = "\u034f";

/** @returns {Order} */
export function collation() {
  const { units, contractions } = repertoire();
  units.sort(byAll);
  const { letters, marks } = alphabet(units);
  const byNumber = new Intl.Collator("en", { numeric: true }).compare;
  return {
    runs: runsOf(letters),
    marks: marks.join(""),
    ...variantsOf(units, letters, marks),
    contractions,
    digits: units.filter((unit) => /\p{Nd}/u.test(unit)).join(""),
    numbers: letters.findIndex((letter) => byNumber(letter, "0") >= 0) - 0.5,
  };
}

/** The characters that a decomposed text is made of, and the sequences that sort differently than their parts, such as that of `й`. */
function repertoire() {
  const units = [BEFORE, BEYOND, UNASSIGNED];
  /** @type {Order["contractions"]} */
  const contractions = {};
  const contracts = (/** @type {string} */ text, /** @type {string} */ result) =>
    text !== result && byAll(text, result) === 0 && byAll(text, [...text].join(BLOCKER)) !== 0;

  for (let point = 0; point < 0xf0000; point++) {
    const character = String.fromCodePoint(point);
    if (LEFT_OUT.test(character)) continue;
    const [canonical, compatible] = [character.normalize("NFD"), character.normalize("NFKD")];
    for (const parts of [compatible, canonical]) if (contracts(parts, character)) contractions[parts] = character;
    if (canonical === character || contractions[canonical] === character) units.push(character);

    // Thai and its neighbours write some vowels before their consonant, and sort them after it.
    if (!/\p{Logical_Order_Exception}/u.test(character)) continue;
    for (let other = point - 0x80; other < point + 0x80; other++) {
      const consonant = String.fromCodePoint(other);
      if (contracts(character + consonant, consonant + character)) contractions[character + consonant] = consonant + character;
    }
  }

  // A contraction grows by one character at a time, so the start of a longer one must be one too. That takes its second
  // character away from others, which it then has to repeat.
  const sequences = Object.keys(contractions);
  for (const [first, second, third] of sequences) {
    if (!third || contractions[first + second]) continue;
    contractions[first + second] = first + second;
    for (const other of sequences) if (other.startsWith(second)) contractions[first + other] ??= first + contractions[other];
  }
  return { units, contractions };
}

/** The first unit of each weight, in ascending order. `æ` is none, since it does not come after all texts that start with `a`. */
function alphabet(/** @type {string[]} */ units) {
  const firstOfEach = (/** @type {string[]} */ candidates, /** @type {Compare} */ compare) => {
    const highest = BLOCKER + candidates.at(-1);
    const firsts = candidates.slice(0, 1);
    for (const unit of candidates) if (compare(unit, firsts.at(-1) + highest + highest) > 0) firsts.push(unit);
    return firsts;
  };
  const start = units.findIndex((unit) => byLetter(unit, "") !== 0);
  const accents = units.slice(0, start).filter((unit) => byAccent(unit, "") !== 0);
  return { letters: firstOfEach(units.slice(start), byLetter), marks: firstOfEach(accents, byAccent) };
}

/** @returns {Pick<Order, "variants" | "excesses">} */
function variantsOf(/** @type {string[]} */ units, /** @type {string[]} */ letters, /** @type {string[]} */ marks) {
  const plain = new Set([...letters, ...marks]);
  const spellings = new Map(units.filter((unit) => !plain.has(unit)).map((unit) => [unit, spell(unit, letters, marks)]));

  /** @type {Map<string, string[]>} The forms of each letter or mark in ascending order, such as `a`, `ａ` and `A`. */
  const forms = new Map();
  for (const [unit, [part, ...others]] of spellings) {
    if (part && others.length === 0) forms.set(part, [...(forms.get(part) ?? [part]), unit]);
  }
  const [formLadders, caseLadders] = [ladders(forms, byAll), ladders(forms, byCase)];
  // The first form of a letter need not be in lower case.
  for (const [part, [lowest]] of caseLadders) if (lowest !== part) spellings.set(part, [part]);

  /** @type {Order["variants"]} */
  const variants = {};
  /** @type {Order["excesses"]} */
  const excesses = {};
  const [accentRank, formRank] = [ranker(byAccent), ranker(byAll)];
  for (const [unit, parts] of spellings) {
    const known = parts.filter((part) => part !== LATE_ACCENT);
    const [form, casing] = [floor(unit, known, formLadders, byAll), floor(unit, known, caseLadders, byCase)];
    const weights = form.ranks.map((rank, index) => 2 * rank + casing.ranks[index]);
    const accent = parts.includes(LATE_ACCENT) ? accentRank(unit, known.join(BLOCKER)) : 0;
    if (accent) weights.splice(parts.indexOf(LATE_ACCENT), 0, accent);
    variants[unit] = parts.map((part, index) => String.fromCharCode(FIRST_WEIGHT + weights[index]) + part).join("");
    const excess = formRank(unit, form.text, accent);
    if (excess) excesses[unit] = excess;
  }
  return { variants, excesses };
}

/** The letters and marks that sort as a unit does, apart from their forms. */
function spell(/** @type {string} */ unit, /** @type {string[]} */ letters, /** @type {string[]} */ marks) {
  /** @type {string[]} */
  const spelling = [];
  const textWith = (/** @type {number} */ position, /** @type {string} */ part) => spelling.toSpliced(position, 0, part).join(BLOCKER);
  // The longest expansion in Unicode has 18 letters.
  while (spelling.length < 18 && byLetter(unit, spelling.join(BLOCKER)) > 0) {
    const letter = letters[lastFitting(letters, (letter) => byLetter(textWith(spelling.length, letter), unit) <= 0)];
    if (!letter) break;
    spelling.push(letter);
  }
  for (let position = Math.min(1, spelling.length); position <= spelling.length && spelling.length < 36; position++) {
    if (byAccent(unit, spelling.join(BLOCKER)) <= 0) break;
    const mark = marks[lastFitting(marks, (mark) => byAccent(textWith(position, mark), unit) <= 0)];
    if (!mark) continue;
    spelling.splice(position, 0, mark);
    if (mark === marks.at(-1) && byAccent(unit, spelling.join(BLOCKER)) > 0) return spelling.with(position, LATE_ACCENT);
  }
  return spelling;
}

/** For each part, one form of each weight at a level, in ascending order. */
function ladders(/** @type {Map<string, string[]>} */ forms, /** @type {Compare} */ compare) {
  const distinct = (/** @type {string[]} */ sorted) =>
    sorted.filter((form, index) => index === 0 || compare(sorted[index - 1], form) !== 0);
  return new Map(Array.from(forms, ([part, all]) => [part, distinct(all.toSorted(compare))]));
}

/**
 * The highest choice of forms for `parts` that does not sort after the unit.
 * @param {string} unit
 * @param {string[]} parts
 * @param {Map<string, string[]>} ladders
 * @param {Compare} compare
 */
function floor(unit, parts, ladders, compare) {
  const choices = parts.map((part) => ladders.get(part) ?? [part]);
  const chosen = choices.map(([lowest]) => lowest);
  const ranks = choices.map((ladder, position) => {
    const rank = lastFitting(ladder, (form) => compare(chosen.with(position, form).join(BLOCKER), unit) <= 0);
    chosen[position] = ladder[Math.max(rank, 0)];
    return Math.max(rank, 0);
  });
  return { ranks, text: chosen.join(BLOCKER) };
}

/** Numbers the units that have the same spelling and group. It must get them in ascending order. One that equals its spelling is 0. */
function ranker(/** @type {Compare} */ compare) {
  /** @type {Map<string, [unit: string, rank: number]>} */
  const latest = new Map();
  return (/** @type {string} */ unit, /** @type {string} */ spelling, group = 0) => {
    const key = `${group} ${spelling}`;
    const [previous, before] = latest.get(key) ?? [spelling, 0];
    const rank = before + Number(compare(unit, previous) !== 0);
    latest.set(key, [unit, rank]);
    return rank;
  };
}

/** The index of the last part that fits, or -1. Those that fit must come before all others. */
function lastFitting(/** @type {string[]} */ parts, /** @type {(part: string) => boolean} */ fits) {
  let [low, high] = [0, parts.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (fits(parts[middle])) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}

/** @returns {Order["runs"]} */
function runsOf(/** @type {string[]} */ letters) {
  const points = letters.map((letter) => Number(letter.codePointAt(0)));
  const starts = [...points.keys()].filter((rank) => points[rank] !== points[rank - 1] + 1);
  const lengths = starts.map((rank, index) => (starts[index + 1] ?? points.length) - rank);
  return starts.map((rank, index) => String.fromCodePoint(points[rank], FIRST_WEIGHT + lengths[index])).join("");
}
