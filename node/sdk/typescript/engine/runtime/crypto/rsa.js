// The verification of RSA signatures (RFC 8017), which involves no secret.

import { INTEGER, SEQUENCE, element, sequence, unwrap, wrap } from "./der.js";
import { HASH_SIZES, algorithms, concat, digest, failure, fromBase64, fromHex, hashOf, materialOf, toBase64, toHex } from "./keys.js";

/** @import { Algorithm, Bytes, CryptoKey } from "./keys.js" */

/** The identifier `rsaEncryption`, without parameters. */
const IDENTIFIER = "06092a864886f70d0101010500";

/** The prefix of a hash in a signature of PKCS #1 v1.5: the start of a `DigestInfo` in DER. */
const PREFIXES = /** @type {Record<string, string>} */ ({
  "SHA-1": "3021300906052b0e03021a05000414",
  "SHA-256": "3031300d060960864801650304020105000420",
  "SHA-384": "3041300d060960864801650304020205000430",
  "SHA-512": "3051300d060960864801650304020305000440",
});

/** Maximum sizes of a key's modulus and exponent, and the minimum size of a signature's padding, in bytes. */
const MAX_MODULUS = 2048;
const MAX_EXPONENT = 8;
const MIN_PADDING = 8;

/** @type {Algorithm} */
const keys = {
  usages: ["verify"],
  describe(jwk, parameters) {
    if (jwk.d !== undefined) throw onlyPublic();
    const [modulus, publicExponent] = [fromBase64(jwk.n), fromBase64(jwk.e)];
    const isSane = modulus.length <= MAX_MODULUS && publicExponent.length <= MAX_EXPONENT && toInteger(publicExponent) > 1n;
    if (jwk.kty !== "RSA" || !isSane) throw failure("DataError", "the key is not one of RSA, or is too large");
    return { hash: hashOf(parameters), modulusLength: toInteger(modulus).toString(2).length, publicExponent };
  },
  decode(format, bytes) {
    if (format !== "spki") throw onlyPublic();
    const [n, e] = sequence(unwrap(format, bytes, IDENTIFIER)).map((integer) => toBase64(integer.slice(integer[0] === 0 ? 1 : 0)));
    return { kty: "RSA", n, e };
  },
  encode(format, { n, e }) {
    if (format !== "spki") throw onlyPublic();
    const integers = [n, e].map(fromBase64).map((integer) => element(INTEGER, integer[0] < 0x80 ? [] : [0], integer));
    return wrap(format, element(SEQUENCE, ...integers), IDENTIFIER);
  },
};

algorithms.set("RSASSA-PKCS1-v1_5", {
  ...keys,
  jose: ({ hash }) => `RS${hash.name.slice(4)}`,
  // It builds the only valid message and compares, which leaves no room for a lenient parser.
  async verify(_, key, data, signature) {
    const { hash } = key.algorithm;
    const info = PREFIXES[hash.name] + toHex(await digest(hash, data));
    const padding = signature.length - info.length / 2 - 3;
    return padding >= MIN_PADDING && open(key, signature) === BigInt(`0x0001${"ff".repeat(padding)}00${info}`);
  },
});

algorithms.set("RSA-PSS", {
  ...keys,
  jose: ({ hash }) => `PS${hash.name.slice(4)}`,
  async verify({ saltLength }, key, data, signature) {
    if (!(Number.isInteger(saltLength) && saltLength >= 0)) throw new TypeError('RSA-PSS needs the parameter "saltLength"');
    const { hash, modulusLength } = key.algorithm;

    // The message has one bit less than the modulus: a masked block, a hash, and the byte 0xbc.
    const [bits, opened] = [modulusLength - 1, open(key, signature)];
    if (opened === undefined || opened >> BigInt(bits)) return false;
    const message = fromHex(opened.toString(16).padStart(Math.ceil(bits / 8) * 2, "0"));
    const blockSize = message.length - HASH_SIZES[hash.name] - 1;
    const padding = blockSize - saltLength - 1;
    if (message.at(-1) !== 0xbc || padding < 0) return false;

    const expected = message.slice(blockSize, -1);
    let mask = new Uint8Array();
    for (let counter = 0; mask.length < blockSize; counter++) mask = concat(mask, await digest(hash, concat(expected, [0, 0, 0, counter])));
    const block = message.slice(0, blockSize).map((byte, index) => byte ^ mask[index]);
    block[0] &= 0xff >> (message.length * 8 - bits);
    if (block.slice(0, padding).some(Boolean) || block[padding] !== 1) return false;
    return toHex(await digest(hash, concat(new Uint8Array(8), await digest(hash, data), block.slice(padding + 1)))) === toHex(expected);
  },
});

/** The message that a signature encodes; `undefined` if it has the wrong size. */
function open(/** @type {CryptoKey} */ key, /** @type {Bytes} */ signature) {
  const { modulusLength, publicExponent } = key.algorithm;
  if (signature.length !== Math.ceil(modulusLength / 8)) return undefined;
  const [modulus, base] = [toInteger(fromBase64(materialOf(key).n)), toInteger(signature)];
  if (base >= modulus) return undefined;
  return [...toInteger(publicExponent).toString(2)].reduce((result, bit) => (result * result * (bit === "1" ? base : 1n)) % modulus, 1n);
}

function toInteger(/** @type {Bytes} */ bytes) {
  return BigInt(`0x0${toHex(bytes)}`);
}

function onlyPublic() {
  return failure("NotSupportedError", "a component supports only the public keys of RSA, as jwk or spki: sign with ECDSA or Ed25519");
}
