// The key formats `spki` and `pkcs8`, which wrap a key in DER together with the identifier of its algorithm.

import { concat, failure, fromHex, toHex } from "./keys.js";

/** @import { Bytes } from "./keys.js" */

export const [INTEGER, BITS, OCTETS, SEQUENCE] = [0x02, 0x03, 0x04, 0x30];

/**
 * The key inside either format.
 * @param {string} format
 * @param {Bytes} bytes
 * @param {string} identifier The content of the expected `AlgorithmIdentifier`, in hexadecimal.
 */
export function unwrap(format, bytes, identifier) {
  const [algorithm, key] = sequence(bytes).slice(format === "pkcs8" ? 1 : 0);
  if (!key || toHex(algorithm) !== identifier)
    throw failure("DataError", `the key is not in the format ${format}, or belongs to another algorithm`);
  // A bit string starts with the number of its unused bits.
  return format === "pkcs8" ? key : key.slice(1);
}

export function wrap(/** @type {string} */ format, /** @type {Bytes} */ key, /** @type {string} */ identifier) {
  const algorithm = element(SEQUENCE, fromHex(identifier));
  if (format === "pkcs8") return element(SEQUENCE, element(INTEGER, [0]), algorithm, element(OCTETS, key));
  return element(SEQUENCE, algorithm, element(BITS, [0], key));
}

/** The contents of a sequence's elements. */
export function sequence(/** @type {Bytes} */ bytes) {
  const [content, ...rest] = contents(bytes);
  if (bytes[0] !== SEQUENCE || rest.length > 0) throw failure("DataError", "the key is not a sequence in DER");
  return contents(content);
}

/** The contents of consecutive elements. */
export function contents(/** @type {Bytes} */ bytes) {
  const found = [];
  for (let at = 0; at < bytes.length;) {
    const first = bytes[at + 1];
    const start = at + 2 + (first < 0x80 ? 0 : first - 0x80);
    at = start + (first < 0x80 ? first : parseInt(toHex(bytes.subarray(at + 2, start)), 16));
    if (!(at <= bytes.length)) throw failure("DataError", "the key is cut off, or is not DER");
    found.push(bytes.slice(start, at));
  }
  return found;
}

/** @returns {Bytes} An element of less than 64 KiB. */
export function element(/** @type {number} */ tag, /** @type {ArrayLike<number>[]} */ ...parts) {
  const content = concat(...parts);
  const { length } = content;
  return concat([tag], length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff], content);
}
