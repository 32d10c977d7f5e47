// `crypto.subtle`: the rules for keys and usages that all algorithms share.

import { define } from "../define.js";
import "./hmac.js";
import { CryptoKey, HASH_SIZES, algorithms, bytesOf, failingAs, failure, fromBase64, materialOf, secretOf, toBase64 } from "./keys.js";
import "./rsa.js";

/** @import { Algorithm, Bytes, Jwk, Parameters } from "./keys.js" */
/** @typedef {string | { name: string, [parameter: string]: any }} Identifier */

const PUBLIC_USAGES = ["verify"];
const MEMBERS = ["kty", "k", "crv", "x", "y", "n", "e", "d"];

export function install() {
  define(SubtleCrypto.prototype, subtle);
  define(globalThis, { CryptoKey });
}

export const subtle = {
  /** @type {(format: string, data: any, identifier: Identifier, extractable: boolean, usages: string[]) => Promise<CryptoKey>} */
  async importKey(format, data, identifier, extractable, usages) {
    checkFormat(format);
    const [algorithm, parameters] = find(identifier, "describe");
    if (format !== "jwk") {
      const bytes = bytesOf(data);
      if (!algorithm.decode && format !== "raw") throw failure("NotSupportedError", `a key of ${parameters.name} has no format ${format}`);
      const jwk = failingAs("DataError", () => algorithm.decode?.(format, bytes, parameters) ?? secret(bytes));
      return create(jwk, parameters, extractable, usages);
    }
    const key = create(pick(data, MEMBERS), parameters, extractable, usages);
    const algs = algorithm.accepts?.(key.algorithm) ?? [algorithm.jose?.(key.algorithm)];
    if (algs[0] && data.alg !== undefined && !algs.includes(data.alg))
      throw failure("DataError", `the key is for ${data.alg}, not ${algs[0]}`);
    if (data.use && usages.length > 0 && data.use !== (algorithm.verify ? "sig" : "enc"))
      throw failure("DataError", `the key's "use" is ${data.use}`);
    if (data.ext === false && extractable) throw failure("DataError", 'the key\'s "ext" forbids extracting it');
    if (data.key_ops && usages.some((usage) => !data.key_ops.includes(usage)))
      throw failure("DataError", `the key's "key_ops" are only ${data.key_ops}`);
    return key;
  },

  /** @type {(format: string, key: CryptoKey) => Promise<any>} */
  async exportKey(format, key) {
    checkFormat(format);
    const [jwk, [algorithm]] = [materialOf(key), find(key.algorithm, "describe")];
    if (!key.extractable) throw failure("InvalidAccessError", "the key is not extractable");
    if (format === "jwk") {
      const alg = algorithm.jose?.(key.algorithm);
      return { ...jwk, ...(alg && { alg }), key_ops: [...key.usages], ext: true };
    }
    const formats = key.type === "secret" ? ["raw"] : key.type === "private" ? ["pkcs8"] : ["raw", "spki"];
    if (!formats.includes(format)) throw failure("InvalidAccessError", `a ${key.type} key has no format ${format}`);
    return (algorithm.encode?.(format, jwk) ?? secretOf(key)).buffer;
  },

  /** @type {(identifier: Identifier, extractable: boolean, usages: string[]) => Promise<any>} */
  async generateKey(identifier, extractable, usages) {
    const [{ bits }, parameters] = find(identifier, "describe");
    if (bits) return create(secret(crypto.getRandomValues(new Uint8Array(wholeBytes(bits(parameters))))), parameters, extractable, usages);
    const jwk = find(identifier, "generate")[0].generate(parameters);
    const publicJwk = pick(
      jwk,
      MEMBERS.filter((member) => member !== "d"),
    );
    return {
      publicKey: create(
        publicJwk,
        parameters,
        true,
        usages.filter((usage) => PUBLIC_USAGES.includes(usage)),
      ),
      privateKey: create(
        jwk,
        parameters,
        extractable,
        usages.filter((usage) => !PUBLIC_USAGES.includes(usage)),
      ),
    };
  },

  /** @type {(identifier: Identifier, key: CryptoKey, data: unknown) => Promise<ArrayBuffer>} */
  sign: (identifier, key, data) => transform("sign", "sign", identifier, key, data),

  /** @type {(identifier: Identifier, key: CryptoKey, signature: unknown, data: unknown) => Promise<boolean>} */
  async verify(identifier, key, signature, data) {
    const [algorithm, parameters] = allow("verify", "verify", identifier, key);
    return algorithm.verify(parameters, key, bytesOf(data), bytesOf(signature));
  },

  /** @type {(identifier: Identifier, key: CryptoKey, data: unknown) => Promise<ArrayBuffer>} */
  encrypt: (identifier, key, data) => transform("encrypt", "encrypt", identifier, key, data),

  /** @type {(identifier: Identifier, key: CryptoKey, data: unknown) => Promise<ArrayBuffer>} */
  decrypt: (identifier, key, data) => transform("decrypt", "decrypt", identifier, key, data),

  /** @type {(identifier: Identifier, key: CryptoKey, bits?: number | null) => Promise<ArrayBuffer>} */
  deriveBits: (identifier, key, bits) => derive("deriveBits", identifier, key, bits ?? undefined),

  /** @type {(identifier: Identifier, key: CryptoKey, derived: Identifier, extractable: boolean, usages: string[]) => Promise<CryptoKey>} */
  async deriveKey(identifier, key, derived, extractable, usages) {
    const [{ bits }, parameters] = find(derived, "describe");
    return subtle.importKey("raw", await derive("deriveKey", identifier, key, bits?.(parameters)), parameters, extractable, usages);
  },

  /** @type {(format: string, key: CryptoKey, wrapper: CryptoKey, identifier: Identifier) => Promise<ArrayBuffer>} */
  async wrapKey(format, key, wrapper, identifier) {
    const exported = await subtle.exportKey(format, key);
    return transform(
      "encrypt",
      "wrapKey",
      identifier,
      wrapper,
      format === "jwk" ? new TextEncoder().encode(JSON.stringify(exported)) : exported,
    );
  },

  /** @type {(format: string, data: unknown, wrapper: CryptoKey, identifier: Identifier, ...key: [Identifier, boolean, string[]]) => Promise<CryptoKey>} */
  async unwrapKey(format, data, wrapper, identifier, ...key) {
    const bytes = await transform("decrypt", "unwrapKey", identifier, wrapper, data);
    return subtle.importKey(
      format,
      format === "jwk" ? failingAs("DataError", () => JSON.parse(new TextDecoder().decode(bytes))) : bytes,
      ...key,
    );
  },
};

/**
 * The algorithm that has an operation, and its parameters.
 * @template {keyof Algorithm} Name
 * @param {Identifier} identifier
 * @param {Name} operation
 * @returns {[Algorithm & Required<Pick<Algorithm, Name>>, Parameters]}
 */
function find(identifier, operation) {
  const given = typeof identifier === "string" ? { name: identifier } : identifier;
  const [name, algorithm] = [...algorithms].find(([name]) => name.toUpperCase() === String(given.name).toUpperCase()) ?? [];
  if (!algorithm)
    throw failure("NotSupportedError", `the algorithm ${given.name} is not supported, or the build has not found its name in a string`);
  if (!algorithm[operation]) throw failure("NotSupportedError", `${name} does not support the operation "${operation}" in a component`);
  const hash = given.hash && String(given.hash.name ?? given.hash).toUpperCase();
  if (hash && !Object.hasOwn(HASH_SIZES, hash)) throw failure("NotSupportedError", `the hash function ${hash} is not supported`);
  return /** @type {any} */ ([algorithm, { ...given, name, ...(hash && { hash: { name: hash } }) }]);
}

/**
 * Like `find`, for an operation with a key.
 * @template {keyof Algorithm} Name
 * @param {Name} operation
 * @param {string} usage
 * @param {Identifier} identifier
 * @param {CryptoKey} key
 */
function allow(operation, usage, identifier, key) {
  const found = find(identifier, operation);
  materialOf(key);
  if (key.algorithm.name !== found[1].name)
    throw failure("InvalidAccessError", `the key is for ${key.algorithm.name}, not ${found[1].name}`);
  if (!key.usages.includes(usage)) throw failure("InvalidAccessError", `the key's usages do not include ${usage}`);
  return found;
}

/** @type {(operation: "sign" | "encrypt" | "decrypt", usage: string, identifier: Identifier, key: CryptoKey, data: unknown) => Promise<ArrayBuffer>} */
async function transform(operation, usage, identifier, key, data) {
  const [algorithm, parameters] = allow(operation, usage, identifier, key);
  return bytesOf(await algorithm[operation](parameters, key, bytesOf(data))).buffer;
}

/** @type {(usage: string, identifier: Identifier, key: CryptoKey, bits: number | undefined) => Promise<ArrayBuffer>} */
async function derive(usage, identifier, key, bits) {
  const [algorithm, parameters] = allow("derive", usage, identifier, key);
  if (bits !== undefined) wholeBytes(bits);
  return bytesOf(await algorithm.derive(parameters, key, bits)).buffer;
}

/** @type {(jwk: Jwk, parameters: Parameters, extractable: boolean, usages: string[]) => CryptoKey} */
function create(jwk, parameters, extractable, usages) {
  const [algorithm] = find(parameters, "describe");
  if ((jwk.kty === "oct") === Boolean(algorithm.decode))
    throw failure("DataError", `a key of the type ${jwk.kty} is not one of ${parameters.name}`);
  if (jwk.kty === "oct") fromBase64(jwk.k);
  const members = algorithm.describe(jwk, parameters);
  const key = new CryptoKey(jwk, /** @type {Parameters} */ ({ name: parameters.name, ...members }), Boolean(extractable), [
    ...new Set(usages),
  ]);
  const allowed = algorithm.usages.filter((usage) => key.type === "secret" || PUBLIC_USAGES.includes(usage) === (key.type === "public"));
  if (key.usages.some((usage) => !allowed.includes(usage)) || (key.usages.length === 0 && key.type !== "public")) {
    throw failure("SyntaxError", `the usages of a ${key.type} key of ${parameters.name} must be among [${allowed.join(", ")}]`);
  }
  if (extractable && key.type === "secret" && !algorithm.bits)
    throw failure("SyntaxError", `a key of ${parameters.name} can't be extractable`);
  return key;
}

/** @returns {Jwk} */
function secret(/** @type {Bytes} */ bytes) {
  return { kty: "oct", k: toBase64(bytes) };
}

/** @returns {Jwk} */
function pick(/** @type {Jwk} */ jwk, /** @type {string[]} */ members) {
  return Object.fromEntries(members.filter((member) => jwk[member] !== undefined).map((member) => [member, jwk[member]]));
}

function checkFormat(/** @type {string} */ format) {
  if (!["raw", "jwk", "spki", "pkcs8"].includes(format))
    throw new TypeError(`the format must be raw, jwk, spki or pkcs8, but is ${format}`);
}

function wholeBytes(/** @type {number} */ bits) {
  if (bits >= 0 && bits % 8 === 0) return bits / 8;
  throw failure("OperationError", `the length must be a multiple of 8 bits, but is ${bits}`);
}
