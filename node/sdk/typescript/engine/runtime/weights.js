// The weights by which texts are sorted, after Unicode Technical Standard 10.

/**
 * @typedef {object} Order
 * @property {number[]} runs For each run of letters, ordered by code point: its first code point, its length and its first rank.
 * @property {string} marks The accents in ascending order.
 * @property {Record<string, string>} variants Other characters, each with its tier and the letters and marks that it sorts as.
 * @property {Record<string, string>} composed The decompositions that sort as one character.
 * @property {string} digits The decimal digits of all scripts.
 */
/** @typedef {[letters: number[], accents: number[], forms: number[], cases: number[]]} Weights */

/** A tier is a character that orders the forms of a letter, such as `a`, `ª` and `A`. Its code is odd for upper case. */
export const FIRST_TIER = 0x30;

/** Noncharacters that stand for the accents of `æ`, `ß` or `’`, which follow all marks. */
export const LATE_ACCENTS = Array.from({ length: 32 }, (_, index) => String.fromCharCode(0xfdd0 + index));

/** Characters without a rank follow all others, in the order of their code points. */
const UNRANKED = 0x110000;

/** Thai and Lao write these vowels before their consonant, and sort them after it. */
const LEADING_VOWEL = /([\u0e40-\u0e44](?=[\u0e01-\u0e2e])|[\u0ec0-\u0ec4](?=[\u0e81-\u0eae]))(.)/g;

/** @returns {(text: string, isNumeric: boolean) => Weights} */
export function weigher(/** @type {Order} */ { runs, marks, variants, composed, digits }) {
  const decompositions = Object.keys(composed).sort((a, b) => b.length - a.length);
  const contraction = new RegExp(decompositions.join("|"), "g");
  const accentRanks = new Map([...marks, ...LATE_ACCENTS].map((mark, index) => [mark, index + 1]));
  const numberOrCharacter = new RegExp(`([${digits}]+)|[^]`, "gu");
  // Most text is ASCII, which then needs no search.
  const asciiRanks = Array.from({ length: 128 }, (_, point) => rankOf(point, runs));

  /** @type {(character: string, weights: Weights) => void} */
  function addCharacter(character, [letters, accents, forms, cases]) {
    const variant = variants[character];
    const tier = variant ? variant.charCodeAt(0) : FIRST_TIER;
    for (const part of variant ? variant.slice(1) : character) {
      const [point, accent] = [Number(part.codePointAt(0)), accentRanks.get(part)];
      accents.push(accent ?? 0);
      forms.push(accent ? FIRST_TIER : tier);
      if (accent) continue;
      letters.push(asciiRanks[point] ?? rankOf(point, runs));
      cases.push(tier % 2);
    }
  }

  /** @type {(number: string, weights: Weights) => void} */
  function addNumber(number, [letters, accents, forms, cases]) {
    const value = Array.from(number, (digit) => variants[digit]?.[1] ?? digit)
      .join("")
      .replace(/^0+/, "");
    letters.push(asciiRanks[0x30] - 0.5, value.length);
    for (const digit of value) letters.push(Number(digit));
    accents.push(0);
    forms.push(FIRST_TIER);
    cases.push(0);
  }

  return (text, isNumeric) => {
    /** @type {Weights} */
    const weights = [[], [], [], []];
    const units = /[^\0-\x7f]/.test(text)
      ? text
          .normalize("NFD")
          .replace(contraction, (parts) => composed[parts])
          .replace(LEADING_VOWEL, "$2$1")
      : text;
    if (isNumeric) for (const [token, number] of units.matchAll(numberOrCharacter)) (number ? addNumber : addCharacter)(token, weights);
    else for (const character of units) addCharacter(character, weights);
    return weights;
  };
}

function rankOf(/** @type {number} */ point, /** @type {number[]} */ runs) {
  let [low, high] = [0, runs.length / 3];
  while (low < high) {
    const middle = (low + high) >> 1;
    const offset = point - runs[3 * middle];
    if (offset < 0) high = middle;
    else if (offset >= runs[3 * middle + 1]) low = middle + 1;
    else return runs[3 * middle + 2] + offset;
  }
  return UNRANKED + point;
}
