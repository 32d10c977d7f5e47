// A `RegExp` that rewrites the patterns which the engine would refuse or get wrong. The build turns such literals into calls of it.

import { define } from "./define.js";
import { casesOf, expandCases, expandProperties, hasProperties, needsCases } from "./patterns.js";

/** Maximum number of rewritten patterns that are kept. A literal in a function asks for the same one in each call. */
const MOST_CACHED = 256;

const Native = RegExp;
const { compile, exec } = Native.prototype;
const nativeSource = /** @type {(this: RegExp) => string} */ (Object.getOwnPropertyDescriptor(Native.prototype, "source")?.get);

/** @type {WeakMap<RegExp, RegExp["exec"]>} */
const foldingExecs = new WeakMap();

/** The methods of a regular expression with the flag `v` or a folding `exec`. On the prototype, they would slow down all others. */
const METHODS = Object.create(Native.prototype);
define(METHODS, {
  /** @this {RegExp} */
  exec(/** @type {string} */ text) {
    return (foldingExecs.get(this) ?? exec).call(this, text);
  },
});
for (const name of /** @type {const} */ ([Symbol.match, Symbol.matchAll, Symbol.replace, Symbol.split])) {
  /** @this {RegExp} */
  function value(/** @type {unknown[]} */ ...values) {
    return Reflect.apply(Native.prototype[name], standIn(this), values);
  }
  Object.defineProperty(METHODS, name, { value, writable: true, configurable: true });
}
const DESCRIPTORS = Object.getOwnPropertyDescriptors(METHODS);

/**
 * @param {Record<string, string>} classes The members of a character class for each property escape.
 * @param {import("./patterns.js").Cases} cases
 */
export function install(classes, cases) {
  /** @type {WeakMap<RegExp, string>} The source as its author wrote it. */
  const sources = new WeakMap();
  /** @type {Map<string, ReturnType<typeof rewrite>>} */
  const cache = new Map();

  /** @this {RegExp} */
  function authorsSource() {
    return sources.get(this) ?? nativeSource.call(this);
  }

  /** @type {(values: any[], make: (values: any[]) => RegExp) => RegExp} */
  function create(values, make) {
    const [first = "", second] = values;
    const isCopy = first instanceof Native || Boolean(first?.[Symbol.match]);
    const pattern = first instanceof Native ? authorsSource.call(first) : String(isCopy ? first.source : first);
    const flags = String(second !== undefined ? second : isCopy ? first.flags : "");
    const isRight = !flags.includes("v") && !hasProperties(pattern, flags) && !needsCases(pattern, flags);
    if (isRight) return make([pattern, flags]);

    const key = `${flags}/${pattern}`;
    const rewritten = cache.get(key) ?? rewrite(pattern, flags, classes, cases);
    if (cache.size >= MOST_CACHED) cache.clear();
    cache.set(key, rewritten);

    const made = make([rewritten.source, flags]);
    sources.set(made, rewritten.original);
    if (rewritten.exec) foldingExecs.set(made, rewritten.exec);
    if (rewritten.exec || flags.includes("v")) addMethods(made);
    return made;
  }

  /** @type {ProxyHandler<RegExpConstructor>} */
  const handler = {
    construct: (_, values, target) => create(values, (fitted) => Reflect.construct(Native, fitted, target)),
    apply: (_, __, [pattern, flags]) => (pattern instanceof Native && flags === undefined ? pattern : new constructor(pattern, flags)),
  };
  const constructor = new Proxy(Native, handler);
  // `split` is many times slower if its copy does not come from the engine's constructor.
  Object.defineProperty(Native, Symbol.species, {
    get() {
      return this === constructor ? Native : this;
    },
  });
  Object.defineProperty(Native.prototype, "source", { get: authorsSource });
  define(Native.prototype, {
    constructor,
    /** @this {RegExp} */
    compile(/** @type {unknown[]} */ ...values) {
      return create(values, (fitted) => {
        sources.delete(this);
        foldingExecs.delete(this);
        return Reflect.apply(compile, this, fitted);
      });
    },
  });
  define(globalThis, { RegExp: constructor });
}

/**
 * @param {string} pattern
 * @param {string} flags
 * @param {Record<string, string>} classes
 * @param {import("./patterns.js").Cases} cases
 */
function rewrite(pattern, flags, classes, cases) {
  const expanded = expandProperties(pattern, flags, classes);
  const original = sourceOf(pattern, flags);
  if (!needsCases(pattern, flags)) return { original, source: expanded };

  const groups = /[uv]/.test(flags) ? cases.unicode : cases.legacy;
  const { source, repeatsLetters } = expandCases(expanded, flags, groups);
  return { original, source, exec: repeatsLetters ? foldingExec(source, flags, groups) : undefined };
}

/** The engine's `source` for a pattern. This also reports a malformed one, which its rewriting could make valid. */
function sourceOf(/** @type {string} */ pattern, /** @type {string} */ flags) {
  if (!hasProperties(pattern, flags)) return nativeSource.call(new Native(pattern, flags));
  /** @type {string[]} */
  const escapes = [];
  const known = pattern.replace(/(\\[pP]\{[\w=]+\}|\\d)|\\[^]/g, (token, escape) => (escape && escapes.push(escape) ? "\\d" : token));
  return nativeSource.call(new Native(known, flags)).replace(/\\[^]/g, (token) => (token === "\\d" ? String(escapes.shift()) : token));
}

/** No pattern can add cases to a backreference. This searches a text whose letters are in one case, and returns parts of the original. */
function foldingExec(/** @type {string} */ source, /** @type {string} */ flags, /** @type {string} */ groups) {
  const indexed = new Native(source, flags.includes("d") ? flags : `d${flags}`);
  let latest = { text: "", folded: "" };

  return /** @this {RegExp} */ function (/** @type {unknown} */ value) {
    const text = String(value);
    // All cases of a letter have the same length.
    if (text !== latest.text)
      latest = { text, folded: text.replace(/[^\0-\x7f]/gu, (one) => casesOf(one, groups).slice(0, one.length) || one) };
    if (text === latest.folded) return exec.call(this, text);

    indexed.lastIndex = this.lastIndex;
    const match = indexed.exec(latest.folded);
    if (this.global || this.sticky) this.lastIndex = indexed.lastIndex;
    if (!match?.indices) return null;
    for (const [index, span] of match.indices.entries()) if (span) match[index] = text.slice(...span);
    for (const [name, span] of Object.entries(match.indices.groups ?? {}))
      if (span && match.groups) match.groups[name] = text.slice(...span);
    if (!this.hasIndices) delete match.indices;
    return Object.assign(match, { input: text });
  };
}

/** A subclass gets the methods below its own, so that these stay in force and reach them with `super`. */
function addMethods(/** @type {RegExp} */ regexp) {
  let last = regexp;
  while (![Native.prototype, METHODS, null].includes(Object.getPrototypeOf(last))) last = Object.getPrototypeOf(last);
  if (last === regexp) Object.defineProperties(regexp, DESCRIPTORS);
  else Object.setPrototypeOf(last, METHODS);
}

/**
 * An object for the engine's methods. They reliably step over whole characters only if they see the flag `u`, and their copies lack `METHODS`.
 * @returns {object}
 */
function standIn(/** @type {RegExp} */ regexp) {
  function Copy(/** @type {unknown} */ _, /** @type {string} */ flags) {
    const species = Reflect.get(regexp.constructor, Symbol.species) ?? Native;
    const ownFlags = regexp.flags.includes("v") ? flags.replace("u", "v") : flags;
    return standIn(Reflect.construct(species === Native ? RegExp : species, [regexp, ownFlags]));
  }
  const flags = regexp.flags.replace("v", "u");
  return {
    constructor: { [Symbol.species]: Copy },
    flags,
    global: regexp.global,
    unicode: flags.includes("u"),
    exec: (/** @type {string} */ text) => regexp.exec(text),
    get lastIndex() {
      return regexp.lastIndex;
    },
    set lastIndex(index) {
      regexp.lastIndex = index;
    },
  };
}
