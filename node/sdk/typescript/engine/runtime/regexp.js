// Property escapes such as `\p{L}` in the patterns of `new RegExp`. jco itself rewrites those of literals.

import { define } from "./define.js";

/** A property escape, another escape, or a bracket. */
const TOKEN = /\\([pP]\{[\w=]+\})|\\[^]|[[\]]/g;

/** @param {Record<string, string>} classes The members of a character class for each escape. */
export function install(classes) {
  /** @type {(values: any[]) => any[]} */
  const rewrite = (values) => {
    const [pattern, flags] = values;
    return /[uv]/.test(flags ?? "") ? [expand(pattern?.source ?? String(pattern ?? ""), flags, classes), flags] : values;
  };
  const constructor = new Proxy(RegExp, {
    construct: (native, values, target) => Reflect.construct(native, rewrite(values), target),
    apply: (native, self, values) => Reflect.apply(native, self, rewrite(values)),
  });
  define(RegExp.prototype, { constructor });
  define(globalThis, { RegExp: constructor });
}

export function expand(/** @type {string} */ pattern, /** @type {string} */ flags, /** @type {Record<string, string>} */ classes) {
  if (!/\\[pP]\{/.test(pattern)) return pattern;
  // Only the flag `v` lets classes nest.
  const nests = flags.includes("v");
  let isInClass = false;
  return pattern.replace(TOKEN, (token, escape) => {
    if (token.length === 1) isInClass = token === "[";
    if (!escape) return token;
    if (!Object.hasOwn(classes, escape)) throw new SyntaxError(`${token} is unknown, or the build has not found it as a whole in a string`);
    return isInClass && !nests ? classes[escape] : `[${classes[escape]}]`;
  });
}
