// Turns the regular expressions that the engine would get wrong into calls of `RegExp`, which the prelude corrects.

import { hasProperties, needsCases } from "../runtime/patterns.js";
import { walk } from "./survey.js";

/** @import { Plugin } from "rolldown" */
/** @import { Node } from "./survey.js" */

/** The flags `i` and `v`, a modifier with `i`, or a property escape. Other modules need no parsing. */
const MAY_BE_WRONG = /\/[dgmsuy]*[iv][dgimsuvy]*\b|\(\?[ms]*i|\\[pP]\{/;

const PROPERTY_OF_STRINGS = /\\p\{(Basic_Emoji|Emoji_Keycap_Sequence|RGI_)/;

/** @type {Plugin["transform"]} It precedes jco's rewriting of property escapes, which changes `source`, and gets some wrong with `i`. */
export const transform = {
  order: "pre",
  handler(code, _id, { moduleType }) {
    const lang = /** @type {const} */ (["js", "jsx", "ts", "tsx"]).find((name) => name === moduleType);
    if (!lang || !MAY_BE_WRONG.test(code)) return null;
    /** @type {Node[]} */
    const literals = [];
    let program;
    try {
      program = this.parse(code, { lang, sourceType: "unambiguous" });
    } catch {
      // The bundler reports the syntax error with its place.
      return null;
    }
    walk(/** @type {Node} */ (program), (node) => node.regex && isWrong(node.regex) && literals.push(node));

    let edited = code;
    for (const { start, end, regex } of literals.sort((a, b) => b.start - a.start)) {
      const call = `/* @__PURE__ */ new globalThis.RegExp(${JSON.stringify(regex.pattern)}, "${regex.flags}")`;
      edited = edited.slice(0, start) + call + edited.slice(end);
    }
    return literals.length > 0 ? { code: edited, map: null } : null;
  },
};

/** Only jco knows the properties of strings, such as `\p{RGI_Emoji}`. It also replaces the flag `v` there. */
function isWrong(/** @type {{ pattern: string, flags: string }} */ { pattern, flags }) {
  return needsCases(pattern, flags) || ((flags.includes("v") || hasProperties(pattern, flags)) && !PROPERTY_OF_STRINGS.test(pattern));
}
