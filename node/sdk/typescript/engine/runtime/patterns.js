// Rewrites the patterns of regular expressions for an engine that has no Unicode properties, and only an old table of cases
// which it also uses for the flags `u` and `v`. That table joins no letters that are distinct, so the flag `i` can stay.

/** @typedef {{ unicode: string, legacy: string }} Cases The letters that the flag `i` equates, in groups between spaces. */

/** A property escape, another escape, or a bracket. */
const PROPERTY_TOKEN = /\\([pP]\{[\w=]+\})|\\[^]|[[\]]/g;

const GROUP = String.raw`\((?:\?(?:<[^=!][^>]*>|<?[=!]|[ims-]*:))?`;
const ESCAPE = String.raw`\\(?:k<[^>()]*>|c[a-zA-Z]|x[\da-fA-F]{2}|u[\da-fA-F]{4}|[^])`;
const ASTRAL_ESCAPE = String.raw`\\u\{\w+\}|\\u[dD][89abAB]\w\w\\u[dD][c-fC-F]\w\w`;
const CLASS = String.raw`\[(?:\\[^]|[^\\\]])*\]`;

/** The next token for each mode. With the flag `v`, classes nest, and their tokens are brackets, operators and runs of members. */
const TOKENS = {
  "": new RegExp(`${GROUP}|${CLASS}|${ESCAPE}|[^]`, "y"),
  u: new RegExp(`${GROUP}|${CLASS}|${ASTRAL_ESCAPE}|${ESCAPE}|[^]`, "uy"),
  v: new RegExp(`${GROUP}|\\[\\^?|${ASTRAL_ESCAPE}|${ESCAPE}|[^]`, "uy"),
  nested: /\[\^?|\]|--|&&|(?:\\[^]|[^[\]\\&-]|&(?!&)|-(?!-))+/uy,
};

/** With `iu`, the long s and the Kelvin sign are word characters. */
const WORD = String.raw`0-9A-Z\u017f\u212a_a-z`;
const NOT_WORD = String.raw`\0-\x2f\x3a-\x40\x5b-\x5e\x60\x7b-\u017e\u0180-\u2129\u212b-\u{10ffff}`;

/** @type {Record<string, string>} */
const WORD_ESCAPES = {
  "\\w": `[${WORD}]`,
  "\\W": `[${NOT_WORD}]`,
  "\\b": `(?:(?<=[${WORD}])(?![${WORD}])|(?<![${WORD}])(?=[${WORD}]))`,
  "\\B": `(?:(?<=[${WORD}])(?=[${WORD}])|(?<![${WORD}])(?![${WORD}]))`,
};

const BEYOND_ASCII = /[^\0-\x7f]|\\u/;
const BACKREFERENCE = /\\[1-9k]/;
const MAY_MATCH_BEYOND_ASCII = /[^\0-\x7f]|\\[uxDSW1-9k]|^\.|^\[\^/;
const CASE_MODIFIER = /\(\?[ms-]*i/;

/** The engine's own constructor, which stays here when the global one is replaced. */
const Native = RegExp;

/** Whether the engine by itself may miss a letter in another case. */
export function needsCases(/** @type {string} */ pattern, /** @type {string} */ flags) {
  if (!flags.includes("i") && !(pattern.includes("(?") && CASE_MODIFIER.test(pattern))) return false;
  return isUnicode(flags) || BEYOND_ASCII.test(pattern) || BACKREFERENCE.test(pattern);
}

/** Whether a pattern may have a property escape. */
export function hasProperties(/** @type {string} */ pattern, /** @type {string} */ flags) {
  return isUnicode(flags) && (pattern.includes("\\p{") || pattern.includes("\\P{"));
}

/** Each `new RegExp` asks this. A regular expression here would overwrite `RegExp.$1`. */
function isUnicode(/** @type {string} */ flags) {
  return flags.includes("u") || flags.includes("v");
}

/**
 * Replaces each property escape, such as `\p{L}`, with its characters.
 * @param {string} pattern
 * @param {string} flags
 * @param {Record<string, string>} classes The members of a character class for each escape.
 */
export function expandProperties(pattern, flags, classes) {
  if (!hasProperties(pattern, flags)) return pattern;
  // Only the flag `v` lets classes nest.
  const nests = flags.includes("v");
  let isInClass = false;
  return pattern.replace(PROPERTY_TOKEN, (token, escape) => {
    if (token.length === 1) isInClass = token === "[";
    if (!escape) return token;
    if (!Object.hasOwn(classes, escape)) throw new SyntaxError(`${token} is unknown, or the build has not found it as a whole in a string`);
    // With `iv`, the complement is that of all cases of the property.
    if (nests) return `[${escape[0] === "P" ? "^" : ""}${classes[`p${escape.slice(1)}`]}]`;
    return isInClass ? classes[escape] : `[${classes[escape]}]`;
  });
}

/**
 * Adds all their cases to the letters and classes of a valid pattern without property escapes.
 * @param {string} pattern
 * @param {string} flags
 * @param {string} groups The `Cases` for these flags.
 * @returns {{ source: string, repeatsLetters: boolean }} The second tells if a backreference may compare letters beyond ASCII.
 */
export function expandCases(pattern, flags, groups) {
  const mode = /** @type {"" | "u" | "v"} */ (/[uv]/.exec(flags)?.[0] ?? "");
  const enclosing = [];
  let scope = { ignoresCase: flags.includes("i"), isCaptured: false };
  let depth = 0;
  let source = "";
  let capturesLetters = false;
  let hasBackreference = false;
  let hasModifier = false;

  for (let position = 0; position < pattern.length;) {
    const tokens = TOKENS[depth > 0 ? "nested" : mode];
    tokens.lastIndex = position;
    let token = String(tokens.exec(pattern));
    position += token.length;

    if (mode === "v" && (token[0] === "[" || token === "]")) {
      depth += token === "]" ? -1 : 1;
    } else if (depth > 0) {
      if (scope.ignoresCase && token !== "--" && token !== "&&") token = `[${withCases(token, mode, groups)}]`;
    } else if (token[0] === "(") {
      enclosing.push(scope);
      hasModifier ||= CASE_MODIFIER.test(token);
      const ignoresCase = CASE_MODIFIER.test(token) ? !/-.*i/.test(token) : scope.ignoresCase;
      scope = { ignoresCase, isCaptured: scope.isCaptured || token === "(" || token.endsWith(">") };
    } else if (token === ")") {
      scope = enclosing.pop() ?? scope;
    } else if (token[0] === "\\" && BACKREFERENCE.test(token)) {
      hasBackreference ||= scope.ignoresCase;
    } else if (scope.ignoresCase && (mode || BEYOND_ASCII.test(token))) {
      token = atomWithCases(token, mode, groups);
    }
    capturesLetters ||= scope.isCaptured && MAY_MATCH_BEYOND_ASCII.test(token);
    source += token;
  }

  const repeatsLetters = capturesLetters && hasBackreference;
  if (repeatsLetters && hasModifier) {
    throw new SyntaxError(`the engine can't ignore case in a backreference beside (?i:…) or (?-i:…); use only the flag i in /${pattern}/`);
  }
  return { source, repeatsLetters };
}

/** All cases of a character, the one with the lowest code point first. It is empty if there is no other. */
export function casesOf(/** @type {string} */ character, /** @type {string} */ groups) {
  const found = character === " " || /^[\ud800-\udfff]$/.test(character) ? -1 : groups.indexOf(character);
  return found < 0 ? "" : groupAt(found, groups);
}

function atomWithCases(/** @type {string} */ token, /** @type {string} */ mode, /** @type {string} */ groups) {
  if (Object.hasOwn(WORD_ESCAPES, token)) return WORD_ESCAPES[token];
  if (token.startsWith("[^")) return `[^${withCases(token.slice(2, -1), mode, groups)}]`;
  if (token.startsWith("[")) return `[${withCases(token.slice(1, -1), mode, groups)}]`;
  if (token.startsWith("\\")) return /^\\([ux]|[^\0-\x7f])/.test(token) ? `[${withCases(token, mode, groups)}]` : token;
  const cases = casesOf(token, groups);
  return cases ? `[${cases}]` : token;
}

/** The members of a class, after all cases of its letters. */
function withCases(/** @type {string} */ members, /** @type {string} */ mode, /** @type {string} */ groups) {
  const explicit = members.replace(/^[-^]|\\[^]/g, (token) => {
    if (token.length === 1) return `\\${token}`;
    if (mode && token === "\\q") throw new SyntaxError("the engine can't ignore case in \\q{…}; write the strings as (?:…|…)");
    return mode && token === "\\w" ? WORD : mode && token === "\\W" ? NOT_WORD : token;
  });
  const member = new Native(`[${explicit}]`, `g${mode}`);
  let cases = "";
  for (let found = member.exec(groups); found; found = member.exec(groups)) {
    if (found[0] === " ") continue;
    cases += groupAt(found.index, groups);
    member.lastIndex = groups.indexOf(" ", found.index) + 1;
  }
  return cases + explicit;
}

function groupAt(/** @type {number} */ index, /** @type {string} */ groups) {
  return groups.slice(groups.lastIndexOf(" ", index) + 1, groups.indexOf(" ", index));
}
