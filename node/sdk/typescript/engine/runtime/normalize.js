// `String.prototype.normalize`, by Unicode Standard Annex 15.

import { define } from "./define.js";

/**
 * @typedef {object} Tables
 * @property {Record<string, string>} canonical Full decompositions.
 * @property {Record<string, string>} compatible Full decompositions that differ from the canonical ones.
 * @property {Record<string, string>} composed The character that a pair becomes.
 * @property {Record<string, number>} ranks The order of the combining classes, from 1. Other characters are starters.
 */

/** A syllable of Hangul is numbered by its lead, vowel and optional tail. */
const [SYLLABLE, LEAD, VOWEL, TAIL] = [0xac00, 0x1100, 0x1161, 0x11a7];
const [VOWELS, TAILS] = [21, 28];

/** @param {Tables} tables */
export function install(tables) {
  define(String.prototype, {
    normalize(form = "NFC") {
      return normalize(String(this), form, tables);
    },
  });
}

export function normalize(/** @type {string} */ text, /** @type {string} */ form, /** @type {Tables} */ tables) {
  if (!/^NFK?[CD]$/.test(form)) throw new RangeError(`the form must be NFC, NFD, NFKC or NFKD, but is ${form}`);
  if (!/[^\0-\x7f]/.test(text)) return text;
  const characters = decompose(text, form.includes("K"), tables);
  return (form.endsWith("C") ? compose(characters, tables) : characters).join("");
}

function decompose(/** @type {string} */ text, /** @type {boolean} */ isLossy, /** @type {Tables} */ { canonical, compatible, ranks }) {
  /** @type {string[]} */
  const characters = [];
  /** @type {string[]} */
  const marks = [];
  const flush = () => {
    for (const mark of marks.splice(0).sort((a, b) => ranks[a] - ranks[b])) characters.push(mark);
  };
  for (const whole of text) {
    for (const character of (isLossy && compatible[whole]) || canonical[whole] || splitSyllable(whole)) {
      if (marks.length > 0 && !ranks[character]) flush();
      (ranks[character] ? marks : characters).push(character);
    }
  }
  flush();
  return characters;
}

function compose(/** @type {string[]} */ characters, /** @type {Tables} */ { composed, ranks }) {
  /** @type {string[]} */
  const result = [];
  let starter = -1;
  for (const character of characters) {
    const last = result.length - 1;
    const isReachable = starter >= 0 && (starter === last || ranks[result[last]] < (ranks[character] ?? 0));
    const joined = isReachable && (composed[result[starter] + character] ?? joinSyllable(result[starter], character));
    if (joined) result[starter] = joined;
    else if (ranks[character]) result.push(character);
    else starter = result.push(character) - 1;
  }
  return result;
}

function splitSyllable(/** @type {string} */ character) {
  if (character < "\uac00" || character > "\ud7a3") return character;
  const number = character.charCodeAt(0) - SYLLABLE;
  const [start, tail] = [Math.floor(number / TAILS), number % TAILS];
  return String.fromCharCode(LEAD + Math.floor(start / VOWELS), VOWEL + (start % VOWELS), ...(tail ? [TAIL + tail] : []));
}

function joinSyllable(/** @type {string} */ first, /** @type {string} */ second) {
  const [a, b] = [first.charCodeAt(0), second.charCodeAt(0)];
  if (/^[\u1100-\u1112][\u1161-\u1175]$/.test(first + second))
    return String.fromCharCode(SYLLABLE + ((a - LEAD) * VOWELS + b - VOWEL) * TAILS);
  if (/^[\uac00-\ud7a3][\u11a8-\u11c2]$/.test(first + second) && (a - SYLLABLE) % TAILS === 0) return String.fromCharCode(a + b - TAIL);
  return undefined;
}
