// A `RegExp` that rewrites the patterns which the engine would refuse or get wrong. The build turns such literals into calls of it.

import { define } from "./define.js";
import { casesOf, expandCases, expandProperties, needsCases } from "./patterns.js";

/** Maximum number of rewritten patterns that are kept. A literal in a function asks for the same one in each call. */
const MOST_CACHED = 256;

const Native = RegExp;
const { compile, exec } = Native.prototype;
const nativeSource = /** @type {(this: RegExp) => string} */ (Object.getOwnPropertyDescriptor(Native.prototype, "source")?.get);

/** The methods of a regular expression with the flag `v`. The engine's own reliably step over whole characters only if they see `u`. */
const WHOLE_CHARACTERS = Object.fromEntries(
  /** @type {const} */ ([Symbol.match, Symbol.matchAll, Symbol.replace, Symbol.split]).map((name) => {
    /** @this {RegExp} */
    function value(/** @type {unknown[]} */ ...values) {
      return Reflect.apply(Native.prototype[name], withFlagU(this), values);
    }
    return [name, { value, writable: true, configurable: true }];
  }),
);

/**
 * @param {Record<string, string>} classes The members of a character class for each property escape.
 * @param {import("./patterns.js").Cases} cases
 */
export function install(classes, cases) {
  /** @type {WeakMap<RegExp, string>} The source as its author wrote it. */
  const sources = new WeakMap();
  /** @type {Map<string, ReturnType<typeof rewrite>>} */
  const cache = new Map();

  /** @type {(values: any[], make: (values: any[]) => RegExp) => RegExp} */
  function create(values, make) {
    const isCopy = values[0] instanceof Native;
    const pattern = isCopy ? values[0].source : String(values[0] ?? "");
    const flags = String(values[1] ?? (isCopy ? values[0].flags : ""));
    if (!/[uv]/.test(flags) && !needsCases(pattern, flags)) return make(sources.has(values[0]) ? [pattern, flags] : values);

    const key = `${flags}/${pattern}`;
    const rewritten = cache.get(key) ?? rewrite(pattern, flags, classes, cases);
    if (cache.size >= MOST_CACHED) cache.clear();
    cache.set(key, rewritten);

    const made = make([rewritten.source, flags]);
    sources.set(made, rewritten.original);
    if (rewritten.exec) define(made, { exec: rewritten.exec, constructor: copier });
    if (flags.includes("v")) Object.defineProperties(made, WHOLE_CHARACTERS);
    return made;
  }

  /** @type {ProxyHandler<RegExpConstructor>} */
  const handler = {
    construct: (_, values, target) => create(values, (fitted) => Reflect.construct(Native, fitted, target)),
    apply: (_, __, [pattern, flags]) => (pattern instanceof Native && flags === undefined ? pattern : new constructor(pattern, flags)),
  };
  const constructor = new Proxy(Native, handler);
  // `split` is many times slower if its copy does not come from the engine's constructor. Only a copy that needs its own `exec` doesn't.
  const copier = new Proxy(Native, handler);
  Object.defineProperty(Native, Symbol.species, {
    get() {
      return this === constructor ? Native : this;
    },
  });
  Object.defineProperty(Native.prototype, "source", {
    get() {
      return sources.get(this) ?? nativeSource.call(this);
    },
  });
  define(Native.prototype, {
    constructor,
    /** @this {RegExp} */
    compile(/** @type {unknown[]} */ ...values) {
      return create(values, (fitted) => {
        sources.delete(this);
        for (const name of ["exec", "constructor", ...Reflect.ownKeys(WHOLE_CHARACTERS)]) Reflect.deleteProperty(this, name);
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
  // This reports a malformed pattern, which its rewriting could make valid.
  const checked = new Native(
    expanded === pattern ? pattern : pattern.replace(/\\[pP]\{[\w=]+\}|(\\[^])/g, (_, other) => other ?? "\\d"),
    flags,
  );
  const original = expanded === pattern ? nativeSource.call(checked) : pattern;
  if (!needsCases(pattern, flags)) return { original, source: expanded };

  const groups = /[uv]/.test(flags) ? cases.unicode : cases.legacy;
  const { source, repeatsLetters } = expandCases(expanded, flags, groups);
  return { original, source, exec: repeatsLetters ? foldingExec(source, flags, groups) : undefined };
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
    this.lastIndex = indexed.lastIndex;
    if (!match?.indices) return null;
    for (const [index, span] of match.indices.entries()) if (span) match[index] = text.slice(...span);
    for (const [name, span] of Object.entries(match.indices.groups ?? {}))
      if (span && match.groups) match.groups[name] = text.slice(...span);
    if (!this.hasIndices) delete match.indices;
    return Object.assign(match, { input: text });
  };
}

/** @returns {object} A stand-in for a regular expression with the flag `v`. */
function withFlagU(/** @type {RegExp} */ regexp) {
  function Copy(/** @type {unknown} */ _, /** @type {string} */ flags) {
    return withFlagU(new RegExp(regexp, flags.replace("u", "v")));
  }
  return {
    constructor: { [Symbol.species]: Copy },
    flags: regexp.flags.replace("v", "u"),
    exec: (/** @type {string} */ text) => regexp.exec(text),
    get lastIndex() {
      return regexp.lastIndex;
    },
    set lastIndex(index) {
      regexp.lastIndex = index;
    },
  };
}
