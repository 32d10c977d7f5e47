// Signatures and key agreement on elliptic curves.

// This import must be the first.
import { removePlaceholder } from "./placeholder.js";
import { ed25519, x25519 } from "@noble/curves/ed25519.js";
import { p256, p384, p521 } from "@noble/curves/nist.js";
import { BITS, INTEGER, OCTETS, SEQUENCE, contents, element, sequence, unwrap, wrap } from "./der.js";
import { algorithms, concat, digest, failingAs, failure, fromBase64, hashOf, materialOf, toBase64, toHex } from "./keys.js";

/** @import { Algorithm, Bytes, CryptoKey, Jwk, Parameters } from "./keys.js" */

const DERIVING = ["deriveBits", "deriveKey"];

/** The curves of NIST, each with its identifier: `ecPublicKey` and the curve's name. */
const NIST = new Map([
  ["P-256", { curve: p256, alg: "ES256", identifier: "06072a8648ce3d020106082a8648ce3d030107" }],
  ["P-384", { curve: p384, alg: "ES384", identifier: "06072a8648ce3d020106052b81040022" }],
  ["P-521", { curve: p521, alg: "ES512", identifier: "06072a8648ce3d020106052b81040023" }],
]);

/** The tag of the public key inside a private one. */
const PUBLIC_KEY = 0xa1;

export function install() {
  algorithms.set("ECDSA", {
    ...nistKeys,
    usages: ["sign", "verify"],
    accepts: ({ namedCurve }) => [nist(namedCurve).alg],
    async sign(parameters, key, data) {
      const { crv, d } = materialOf(key);
      return nist(crv).curve.sign(await digest(hashOf(parameters), data), fromBase64(d), { prehash: false, extraEntropy: true });
    },
    async verify(parameters, key, data, signature) {
      const [jwk, hash] = [materialOf(key), await digest(hashOf(parameters), data)];
      const hasRightSize = signature.length === fromBase64(jwk.x).length * 2;
      // WebCrypto accepts both forms of a signature.
      return hasRightSize && nist(jwk.crv).curve.verify(signature, hash, pointOf(jwk), { prehash: false, lowS: false });
    },
  });
  algorithms.set("ECDH", {
    ...nistKeys,
    usages: DERIVING,
    derive: agreement((own, other) => nist(own.crv).curve.getSharedSecret(fromBase64(own.d), pointOf(other)).slice(1)),
  });
  algorithms.set("Ed25519", {
    ...octetKeys("Ed25519", ed25519, "06032b6570"),
    usages: ["sign", "verify"],
    jose: () => "Ed25519",
    accepts: () => ["Ed25519", "EdDSA"],
    sign: (_, key, data) => ed25519.sign(data, fromBase64(materialOf(key).d)),
    verify: (_, key, data, signature) =>
      signature.length === 64 && ed25519.verify(signature, data, fromBase64(materialOf(key).x), { zip215: false }),
  });
  algorithms.set("X25519", {
    ...octetKeys("X25519", x25519, "06032b656e"),
    usages: DERIVING,
    derive: agreement((own, other) => x25519.getSharedSecret(fromBase64(own.d), fromBase64(other.x))),
  });
  // Large tables pay off only after many operations, and an instance may serve a single request. The usual curves get small ones during the build.
  for (const { Point } of [p384, p521]) Point.BASE.precompute(1);
  for (const { Point } of [p256, ed25519]) Point.BASE.precompute(3, false);
  removePlaceholder();
}

/** @type {Omit<Algorithm, "usages">} */
const nistKeys = {
  describe(jwk, { namedCurve }) {
    const { curve } = nist(namedCurve);
    if (jwk.kty !== "EC" || jwk.crv !== namedCurve) throw failure("DataError", `the key is not one of ${namedCurve}`);
    failingAs("DataError", () => curve.Point.fromBytes(pointOf(jwk)));
    checkPair(jwk, pointOf(jwk), (secret) => curve.getPublicKey(secret, false));
    return { namedCurve };
  },
  generate: ({ namedCurve }) => nistPair(namedCurve, nist(namedCurve).curve.utils.randomSecretKey()),
  decode(format, bytes, { namedCurve }) {
    const { curve, identifier } = nist(namedCurve);
    const key = format === "raw" ? bytes : unwrap(format, bytes, identifier);
    return format === "pkcs8" ? nistPair(namedCurve, sequence(key)[1]) : nistPoint(namedCurve, curve.Point.fromBytes(key).toBytes(false));
  },
  encode(format, jwk) {
    const point = pointOf(jwk);
    if (format === "raw") return point;
    const parts = () => [element(INTEGER, [1]), element(OCTETS, fromBase64(jwk.d)), element(PUBLIC_KEY, element(BITS, [0], point))];
    return wrap(format, format === "spki" ? point : element(SEQUENCE, ...parts()), nist(jwk.crv).identifier);
  },
};

function nist(/** @type {string | undefined} */ name) {
  const found = NIST.get(name ?? "");
  if (!found) throw failure("NotSupportedError", `the curve ${name} is not supported: use P-256, P-384 or P-521`);
  return found;
}

/** The uncompressed form of a key's point. */
function pointOf(/** @type {Jwk} */ { x, y }) {
  return concat([4], fromBase64(x), fromBase64(y));
}

/** @returns {Jwk} */
function nistPoint(/** @type {string} */ crv, /** @type {Uint8Array} */ point) {
  const middle = (point.length + 1) / 2;
  return { kty: "EC", crv, x: toBase64(point.slice(1, middle)), y: toBase64(point.slice(middle)) };
}

/** @returns {Jwk} */
function nistPair(/** @type {string} */ crv, /** @type {Uint8Array} */ secret) {
  return { ...nistPoint(crv, nist(crv).curve.getPublicKey(secret, false)), d: toBase64(secret) };
}

/**
 * The keys of a curve whose keys are 32 bytes.
 * @param {string} crv
 * @param {{ getPublicKey(secret: Bytes): Uint8Array }} curve
 * @param {string} identifier
 * @returns {Omit<Algorithm, "usages">}
 */
function octetKeys(crv, curve, identifier) {
  const pair = (/** @type {Bytes} */ secret) => ({ kty: "OKP", crv, x: toBase64(curve.getPublicKey(secret)), d: toBase64(secret) });
  return {
    describe(jwk) {
      if (jwk.kty !== "OKP" || jwk.crv !== crv || fromBase64(jwk.x).length !== 32)
        throw failure("DataError", `the key is not one of ${crv}`);
      checkPair(jwk, fromBase64(jwk.x), curve.getPublicKey);
      return {};
    },
    generate: () => pair(crypto.getRandomValues(new Uint8Array(32))),
    decode(format, bytes) {
      const key = format === "raw" ? bytes : unwrap(format, bytes, identifier);
      return format === "pkcs8" ? pair(contents(key)[0]) : { kty: "OKP", crv, x: toBase64(key) };
    },
    encode(format, { x, d }) {
      return format === "raw"
        ? fromBase64(x)
        : wrap(format, format === "spki" ? fromBase64(x) : element(OCTETS, fromBase64(d)), identifier);
    },
  };
}

/** @type {(jwk: Jwk, publicPart: Bytes, publicPartOf: (secret: Bytes) => Uint8Array) => void} */
function checkPair({ d }, publicPart, publicPartOf) {
  if (d === undefined || toHex(failingAs("DataError", () => publicPartOf(fromBase64(d)))) === toHex(publicPart)) return;
  throw failure("DataError", "the key's private part does not belong to its public part");
}

/**
 * The derivation of a key agreement.
 * @param {(own: Jwk, other: Jwk) => Uint8Array} agree
 * @returns {(parameters: Parameters, key: CryptoKey, bits: number | undefined) => Uint8Array}
 */
function agreement(agree) {
  return (parameters, key, bits) => {
    const [own, other] = [materialOf(key), materialOf(parameters.public)];
    if (other.d !== undefined || other.crv !== own.crv || parameters.public.algorithm.name !== parameters.name)
      throw failure("InvalidAccessError", `"public" must be a public key of ${own.crv} for ${parameters.name}`);
    const secret = failingAs("OperationError", () => agree(own, other));
    if (bits !== undefined && bits > secret.length * 8)
      throw failure("OperationError", `${own.crv} gives at most ${secret.length * 8} bits`);
    return secret.slice(0, bits === undefined ? undefined : bits / 8);
  };
}
