// AES in the modes of sessions and tokens.

import { aeskw, cbc, gcm } from "@noble/ciphers/aes.js";
import { algorithms, bytesOf, failingAs, failure, fromBase64, secretOf } from "./keys.js";

/** @import { Bytes, Operation, Parameters } from "./keys.js" */
/** @typedef {Record<"encrypt" | "decrypt", (data: Bytes) => Uint8Array>} Cipher */

const WRAPPING = ["wrapKey", "unwrapKey"];

export function install() {
  add("GCM", ["encrypt", "decrypt", ...WRAPPING], (key, { iv, additionalData, tagLength = 128 }) => {
    if (tagLength !== 128) throw failure("NotSupportedError", `the tagLength must be 128 in a component, but is ${tagLength}`);
    return gcm(key, bytesOf(iv), additionalData === undefined ? undefined : bytesOf(additionalData));
  });
  add("CBC", ["encrypt", "decrypt", ...WRAPPING], (key, { iv }) => cbc(key, bytesOf(iv)));
  add("KW", WRAPPING, (key) => aeskw(key));
}

/**
 * @param {string} mode
 * @param {string[]} usages
 * @param {(key: Bytes, parameters: Parameters) => Cipher} cipher
 */
function add(mode, usages, cipher) {
  /** @type {(direction: keyof Cipher) => Operation} */
  const operation = (direction) => (parameters, key, data) =>
    failingAs("OperationError", () => cipher(secretOf(key), parameters)[direction](data));
  algorithms.set(`AES-${mode}`, {
    usages,
    bits: ({ length }) => checked(length, "OperationError"),
    jose: ({ length }) => `A${length}${mode}`,
    describe: (jwk) => ({ length: checked(fromBase64(jwk.k).length * 8, "DataError") }),
    encrypt: operation("encrypt"),
    decrypt: operation("decrypt"),
  });
}

function checked(/** @type {number} */ bits, /** @type {string} */ errorName) {
  if ([128, 192, 256].includes(bits)) return bits;
  throw failure(errorName, `a key of AES has 128, 192 or 256 bits, not ${bits}`);
}
