// Top-level code runs during the build, where asking for random bytes is a fatal error. The library of curves asks for some while it loads
// and computes its public tables, and keeps none. From the import of this module until `removePlaceholder`, it gets zeros.

import { define } from "../define.js";

define(crypto, { getRandomValues: (/** @type {Uint8Array} */ bytes) => bytes });

export function removePlaceholder() {
  // That uncovers the real method, which is inherited.
  delete (/** @type {Partial<Crypto>} */ (crypto).getRandomValues);
}
