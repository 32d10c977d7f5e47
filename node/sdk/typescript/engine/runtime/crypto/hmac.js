// HMAC by the engine, and HKDF (RFC 5869) on top of it.

import { HASH_SIZES, algorithms, bytesOf, concat, failure, fromBase64, hashOf, native, secretOf } from "./keys.js";

/** @import { Bytes } from "./keys.js" */

/** Maximum number of blocks that HKDF can number. */
const MAX_BLOCKS = 255;

algorithms.set("HMAC", {
  usages: ["sign", "verify"],
  // By default, a key has the size of the hash function's blocks.
  bits: (parameters) => parameters.length ?? (HASH_SIZES[hashOf(parameters).name] > 32 ? 1024 : 512),
  jose: ({ hash }) => `HS${hash.name.slice(4)}`,
  describe(jwk, parameters) {
    const length = fromBase64(jwk.k).length * 8;
    if (length === 0 || length !== (parameters.length ?? length))
      throw failure("DataError", `the key has ${length} bits, which is not the expected length`);
    return { hash: hashOf(parameters), length };
  },
  sign: (_, key, data) => mac(key.algorithm.hash, secretOf(key), data),
  verify: async (_, key, data, signature) => native.verify("HMAC", await nativeKey(key.algorithm.hash, secretOf(key)), signature, data),
});

algorithms.set("HKDF", {
  usages: ["deriveBits", "deriveKey"],
  describe: () => ({}),
  async derive(parameters, key, bits) {
    const [hash, salt, info] = [hashOf(parameters), bytesOf(parameters.salt), bytesOf(parameters.info)];
    const size = HASH_SIZES[hash.name];
    if (bits === undefined || bits / 8 > MAX_BLOCKS * size)
      throw failure("OperationError", `HKDF needs a length of at most ${MAX_BLOCKS * size * 8} bits`);
    const extracted = await mac(hash, salt.length > 0 ? salt : new Uint8Array(size), secretOf(key));
    /** @type {Bytes[]} */
    const blocks = [];
    while (blocks.length * size < bits / 8) blocks.push(await mac(hash, extracted, concat(blocks.at(-1) ?? [], info, [blocks.length + 1])));
    return concat(...blocks).slice(0, bits / 8);
  },
});

async function mac(/** @type {{ name: string }} */ hash, /** @type {Bytes} */ secret, /** @type {Bytes} */ data) {
  return new Uint8Array(await native.sign("HMAC", await nativeKey(hash, secret), data));
}

function nativeKey(/** @type {{ name: string }} */ hash, /** @type {Bytes} */ secret) {
  return native.importKey("raw", secret, { name: "HMAC", hash }, false, ["sign", "verify"]);
}
