// The engine's `toLowerCase` lacks the one rule that depends on context: at the end of a word, `Σ` becomes `ς`.

import { define } from "./define.js";

/**
 * @param {string} cased The members of a character class.
 * @param {string} ignorable Those of the characters that don't end a word, such as accents.
 */
export function install(cased, ignorable) {
  const native = String.prototype.toLowerCase;
  const final = new RegExp(`Σ(?<=[${cased}][${ignorable}]*Σ)(?![${ignorable}]*[${cased}])`, "gu");
  define(String.prototype, {
    /** @this {unknown} */
    toLowerCase() {
      const text = typeof this === "string" ? this : String.prototype.concat.call(this);
      return native.call(text.includes("Σ") ? text.replace(final, "ς") : text);
    },
  });
}
