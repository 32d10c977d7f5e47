// The weights by which texts are sorted, after Unicode Technical Standard 10.

/**
 * @typedef {object} Order
 * @property {string} runs The letters in ascending order, as runs of code points: the first letter, and the length as a weight.
 * @property {string} marks The accents in ascending order.
 * @property {Record<string, string>} variants Other characters, as the letters and marks that they sort as, each after its weight.
 * @property {Record<string, number>} excesses The variants that sort just after that spelling, with their order among its others.
 * @property {Record<string, string>} contractions The sequences that sort as other characters.
 * @property {string} digits The decimal digits of all scripts.
 * @property {number} numbers The rank of numbers among the letters, if they are compared by value.
 */
/**
 * @typedef {object} Weights
 * @property {[letters: number[], accents: number[], forms: number[], cases: number[]]} levels
 * @property {string[]} origins For each accent and form of a variant with an excess: its offset in the variant, and the spelling.
 */

/** The code of the lowest weight. A weight is twice the rank of a form, such as `a`, `ª` or `A`, plus one for upper case. */
export const FIRST_WEIGHT = 0x30;

/** The part that stands for the accent of `æ`, `ß` or `’`. It follows all marks, and its weight is its rank. */
export const LATE_ACCENT = "\uffff";

/** The letter that stands for all unassigned and private characters, which sort by code point. */
export const UNASSIGNED = "\ue000";

/** The weight of the first late accent, which is above that of each mark. */
export const FIRST_LATE_ACCENT = 0x10000;

/** Bounds of the rank and the length of a run. */
const RANKS = 2 ** 18;
const LENGTHS = 2 ** 15;

/** Maximum number of digits that are compared as one number. */
const MOST_DIGITS = 254;

/**
 * @param {Order} order
 * @param {Record<string, number>} classes The order of the combining classes. Other characters are starters.
 * @returns {(text: string, isNumeric: boolean) => Weights}
 */
export function weigher({ runs, marks, variants, excesses, contractions, digits, numbers }, classes) {
  const contract = contractor(contractions, classes);
  const accentRanks = new Map([...marks].map((mark, index) => [mark, index + 1]));
  const numberOrCharacter = new RegExp(`([${digits}]+)|[^]`, "gu");
  const rankOf = rankFinder(runs);
  const unassigned = Number(rankOf(UNASSIGNED.charCodeAt(0)));
  const letterRank = (/** @type {number} */ point) => rankOf(point) ?? unassigned + (point - UNASSIGNED.charCodeAt(0)) / 2 ** 22;
  // Most text is ASCII, which then needs no search.
  const asciiRanks = Array.from({ length: 128 }, (_, point) => letterRank(point));

  /** @type {(part: string, weight: number, weights: Weights) => void} */
  function addPart(part, weight, { levels: [letters, accents, forms, cases] }) {
    const accent = accentRanks.get(part);
    accents.push(accent ?? 0);
    forms.push(weight >> 1);
    if (accent) return;
    const point = Number(part.codePointAt(0));
    letters.push(asciiRanks[point] ?? letterRank(point));
    cases.push(weight % 2);
  }

  /** @type {(character: string, weights: Weights) => void} */
  function addCharacter(character, weights) {
    if (variants[character] === undefined) return addPart(character, 0, weights);
    const [, accents, forms] = weights.levels;
    const start = forms.length;
    const codes = [...variants[character]];
    for (let index = 0; index < codes.length; index += 2) {
      const weight = codes[index].charCodeAt(0) - FIRST_WEIGHT;
      if (codes[index + 1] !== LATE_ACCENT) {
        addPart(codes[index + 1], weight, weights);
      } else {
        accents.push(FIRST_LATE_ACCENT + weight);
        forms.push(0);
      }
    }
    if (!excesses[character]) return;
    forms[forms.length - 1] += excesses[character] / 1024;
    const spelling = codes.filter((_, index) => index % 2 === 1).join("");
    for (let index = start; index < forms.length; index++) weights.origins[index] = `${index - start} ${spelling}`;
  }

  /** @type {(number: string, weights: Weights) => void} */
  function addNumber(number, { levels: [letters, accents, forms, cases] }) {
    let rest = Array.from(number, (digit) => variants[digit]?.[1] ?? digit).join("");
    while (rest) {
      rest = rest.replace(/^0+(?!$)/, "");
      const value = rest.slice(0, MOST_DIGITS);
      rest = rest.slice(MOST_DIGITS);
      letters.push(numbers, value.length, ...Array.from(value, Number));
      for (const level of [accents, forms, cases]) level.push(0);
    }
  }

  return (text, isNumeric) => {
    /** @type {Weights} */
    const weights = { levels: [[], [], [], []], origins: [] };
    const units = /[^\0-\x7f]/.test(text) ? contract(text.normalize("NFD")) : text;
    if (isNumeric) for (const [token, number] of units.matchAll(numberOrCharacter)) (number ? addNumber : addCharacter)(token, weights);
    else for (const character of units) addCharacter(character, weights);
    return weights;
  };
}

/** Replaces the contractions in a decomposed text. A mark also joins across those of a lower class, as in `и`, a dot below and a breve. */
function contractor(/** @type {Order["contractions"]} */ contractions, /** @type {Record<string, number>} */ classes) {
  const heads = new Set(Object.keys(contractions).map((sequence) => [...sequence][0]));
  return (/** @type {string} */ text) => {
    const characters = [...text];
    for (let start = 0; start < characters.length; start++) {
      if (!heads.has(characters[start])) continue;
      for (let next = start + 1; next < characters.length; next++) {
        const isReachable = next === start + 1 || classes[characters[next - 1]] < classes[characters[next]];
        if (isReachable && contractions[characters[start] + characters[next]]) characters[start] += characters.splice(next--, 1);
        else if (!classes[characters[next]]) break;
      }
      characters[start] = contractions[characters[start]] ?? characters[start];
    }
    return characters.join("");
  };
}

/** Finds the rank of a letter. Han has 20,000 runs, so each is packed into one number: its first code point, its rank and its length. */
function rankFinder(/** @type {Order["runs"]} */ runs) {
  const packed = new Float64Array(runs.length / 2);
  let count = 0;
  for (let offset = 0, rank = 0; offset < runs.length;) {
    const point = Number(runs.codePointAt(offset));
    offset += point > 0xffff ? 2 : 1;
    const length = runs.charCodeAt(offset++) - FIRST_WEIGHT;
    packed[count++] = (point * RANKS + rank) * LENGTHS + length;
    rank += length;
  }
  const sorted = packed.subarray(0, count).sort();

  return (/** @type {number} */ point) => {
    let [low, high] = [0, count];
    while (low < high) {
      const middle = (low + high) >> 1;
      const offset = point - Math.floor(sorted[middle] / LENGTHS / RANKS);
      if (offset < 0) high = middle;
      else if (offset >= sorted[middle] % LENGTHS) low = middle + 1;
      else return (Math.floor(sorted[middle] / LENGTHS) % RANKS) + offset;
    }
    return undefined;
  };
}
