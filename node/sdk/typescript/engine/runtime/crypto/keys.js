// The keys of WebCrypto, and what its algorithms share. The engine's own keys can't be exported, and exist for few algorithms.

/** @typedef {Uint8Array<ArrayBuffer>} Bytes */
/** @typedef {{ name: string, hash: { name: string }, [parameter: string]: any }} Parameters An algorithm, with its names in their standard case. */
/** @typedef {JsonWebKey & Record<string, any>} Jwk The material of a key. A secret one has the type `oct`. */
/**
 * @typedef {object} Algorithm
 * @property {string[]} usages
 * @property {(jwk: Jwk, parameters: Parameters) => object} describe Checks a key, and returns the other members of its `algorithm`.
 * @property {(algorithm: Parameters) => string | undefined} [jose] The `alg` of its JSON Web Keys.
 * @property {(algorithm: Parameters) => string[]} [accepts] The values of `alg` that an imported key may have, if not just that one.
 * @property {(parameters: Parameters) => number} [bits] The length of a new secret key.
 * @property {(parameters: Parameters) => Jwk} [generate] Makes a private key.
 * @property {(format: string, bytes: Bytes, parameters: Parameters) => Jwk} [decode] Reads a key that is not a secret one.
 * @property {(format: string, jwk: Jwk) => Bytes} [encode]
 * @property {Operation} [sign]
 * @property {(parameters: Parameters, key: CryptoKey, data: Bytes, signature: Bytes) => Promise<boolean> | boolean} [verify]
 * @property {Operation} [encrypt]
 * @property {Operation} [decrypt]
 * @property {(parameters: Parameters, key: CryptoKey, bits: number | undefined) => Promise<Uint8Array> | Uint8Array} [derive]
 */
/** @typedef {(parameters: Parameters, key: CryptoKey, data: Bytes) => Promise<ArrayBuffer | Uint8Array> | Uint8Array} Operation */

/** @type {Map<string, Algorithm>} */
export const algorithms = new Map();

/** The sizes of the hash functions' results, in bytes. */
export const HASH_SIZES = /** @type {Record<string, number>} */ ({ "SHA-1": 20, "SHA-256": 32, "SHA-384": 48, "SHA-512": 64 });

/** The engine's implementation, before it is replaced. Only its digests and HMAC work: its ECDSA and RSA terminate a component. */
const { subtle } = crypto;
export const native = {
  digest: subtle.digest.bind(subtle),
  importKey: subtle.importKey.bind(subtle),
  sign: subtle.sign.bind(subtle),
  verify: subtle.verify.bind(subtle),
};

/** @type {WeakMap<CryptoKey, Jwk>} */
const materials = new WeakMap();

export class CryptoKey {
  /**
   * @param {Jwk} jwk
   * @param {Parameters} algorithm
   * @param {boolean} extractable
   * @param {string[]} usages
   */
  constructor(jwk, algorithm, extractable, usages) {
    this.type = jwk.kty === "oct" ? "secret" : jwk.d === undefined ? "public" : "private";
    this.algorithm = Object.freeze(algorithm);
    this.extractable = extractable;
    this.usages = Object.freeze(usages);
    materials.set(Object.freeze(this), jwk);
  }

  get [Symbol.toStringTag]() {
    return "CryptoKey";
  }
}

/** @returns {Jwk} */
export function materialOf(/** @type {CryptoKey} */ key) {
  const jwk = materials.get(key);
  if (!jwk) throw new TypeError("expected a CryptoKey");
  return jwk;
}

export function secretOf(/** @type {CryptoKey} */ key) {
  return fromBase64(materialOf(key).k);
}

export function hashOf(/** @type {Parameters} */ { name, hash }) {
  if (!hash) throw new TypeError(`${name} needs the parameter "hash"`);
  return Object.freeze(hash);
}

/** @returns {Promise<Bytes>} */
export async function digest(/** @type {{ name: string }} */ hash, /** @type {Bytes} */ data) {
  return new Uint8Array(await native.digest(hash.name, data));
}

/** The engine gives a `DOMException` no stack trace. */
export function failure(/** @type {string} */ name, /** @type {string} */ message) {
  const { stack } = Object.assign(new Error(message), { name });
  return Object.defineProperty(new DOMException(message, name), "stack", { value: stack, configurable: true, writable: true });
}

/**
 * Runs library code, and gives its exceptions the name that the standard has for them.
 * @template T
 * @param {string} name
 * @param {() => T} work
 */
export function failingAs(name, work) {
  try {
    return work();
  } catch (error) {
    throw error instanceof DOMException ? error : failure(name, String(Object(error).message));
  }
}

/** @returns {Bytes} A copy of a buffer, or of a view of one. */
export function bytesOf(/** @type {unknown} */ source) {
  if (ArrayBuffer.isView(source)) return new Uint8Array(source.buffer, source.byteOffset, source.byteLength).slice();
  if (Object.prototype.toString.call(source) === "[object ArrayBuffer]") return new Uint8Array(/** @type {ArrayBuffer} */ (source)).slice();
  throw new TypeError(`expected an ArrayBuffer or a view of one, but got ${typeof source}`);
}

/** @returns {Bytes} */
export function concat(/** @type {ArrayLike<number>[]} */ ...parts) {
  return Uint8Array.from(parts.flatMap((part) => Array.from(part)));
}

export function toBase64(/** @type {Uint8Array} */ bytes) {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
}

/** @returns {Bytes} */
export function fromBase64(/** @type {unknown} */ text) {
  if (typeof text !== "string" || !/^[\w-]*=*$/.test(text))
    throw failure("DataError", "a member of the key is missing, or is not Base64url");
  return Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), (character) => character.charCodeAt(0));
}

export function toHex(/** @type {Uint8Array} */ bytes) {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** @returns {Bytes} */
export function fromHex(/** @type {string} */ digits) {
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}
