// The engine's additions to WebCrypto, compared with that of Node.js. PBKDF2 needs a node, and is in the shared checks.

import assert from "node:assert/strict";
import { test } from "node:test";
import * as aes from "../../engine/runtime/crypto/aes.js";
import * as curves from "../../engine/runtime/crypto/curves.js";
import { subtle as own } from "../../engine/runtime/crypto/subtle.js";

aes.install();
curves.install();

const reference = crypto.subtle;
const [data, other] = ["tea", "ale"].map((text) => new TextEncoder().encode(text));
const hash = "SHA-384";
const rsa = { publicExponent: Uint8Array.of(1, 0, 1), saltLength: 20 };

/** Imports a key into the other implementation, and checks that it has the same form there. */
async function copy(from, to, key, format) {
  const exported = await from.exportKey(format, key);
  const copied = await to.importKey(format, exported, key.algorithm, true, key.usages);
  assert.deepEqual([copied.type, { ...copied.algorithm }], [key.type, { ...key.algorithm }]);
  const comparable = (form) => (format === "jwk" ? { ...form, alg: form.alg?.replace("EdDSA", "Ed25519") } : form);
  assert.deepEqual(comparable(await to.exportKey(format, copied)), comparable(exported));
  return copied;
}

const signers = [{ name: "Ed25519" }, ...["P-256", "P-384", "P-521"].map((namedCurve) => ({ name: "ECDSA", namedCurve, hash }))];
for (const algorithm of signers) {
  test(`keys and signatures of ${algorithm.namedCurve ?? algorithm.name} are interchangeable`, async () => {
    for (const [from, to] of [
      [reference, own],
      [own, reference],
    ]) {
      const pair = await from.generateKey(algorithm, true, ["sign", "verify"]);
      for (const [privateFormat, publicFormat] of [
        ["jwk", "jwk"],
        ["pkcs8", "spki"],
      ]) {
        const [signer, verifier] = [
          await copy(from, to, pair.privateKey, privateFormat),
          await copy(from, to, pair.publicKey, publicFormat),
        ];
        assert.ok(await from.verify(algorithm, pair.publicKey, await to.sign(algorithm, signer, data), data));
        const signature = await from.sign(algorithm, pair.privateKey, data);
        const verdicts = [
          [signature, data],
          [signature, other],
          [signature.slice(1), data],
        ].map((one) => to.verify(algorithm, verifier, ...one));
        assert.deepEqual(await Promise.all(verdicts), [true, false, false]);
      }
    }
  });
}

test("RSA accepts a signature, and no change of it", async () => {
  const sizes = [
    [1024, "SHA-1"],
    [1025, "SHA-256"],
    [1030, "SHA-384"],
    [1024, "SHA-512"],
  ];
  for (const algorithm of ["RSA-PSS", "RSASSA-PKCS1-v1_5"].flatMap((name) =>
    sizes.map(([modulusLength, hash]) => ({ ...rsa, name, modulusLength, hash })),
  )) {
    const pair = await reference.generateKey(algorithm, true, ["sign", "verify"]);
    const key = await copy(reference, own, pair.publicKey, algorithm.hash === "SHA-1" ? "spki" : "jwk");
    const signature = new Uint8Array(await reference.sign(algorithm, pair.privateKey, data));
    assert.ok(await own.verify(algorithm, key, signature, data));
    assert.ok(!(await own.verify(algorithm, key, signature, other)));
    for (const saltLength of [0, 19, 21, 200]) {
      assert.equal(await own.verify({ ...algorithm, saltLength }, key, signature, data), algorithm.name !== "RSA-PSS");
    }
    await assert.rejects(copy(reference, own, pair.privateKey, "jwk"), { name: "NotSupportedError" });
    for (const index of signature.keys()) assert.ok(!(await own.verify(algorithm, key, signature.with(index, signature[index] ^ 1), data)));
  }
});

test("AES gives the same ciphertexts, and refuses changed ones", async () => {
  const iv = new Uint8Array(16).fill(7);
  for (const algorithm of [{ name: "AES-GCM", iv: iv.subarray(4), additionalData: other }, { name: "AES-CBC", iv }, { name: "AES-KW" }]) {
    const key = await own.generateKey({ ...algorithm, length: 192 }, true, ["wrapKey", "unwrapKey"]);
    const same = await copy(own, reference, key, "jwk");
    const wrapped = await own.wrapKey("raw", key, key, algorithm);
    assert.deepEqual(wrapped, await reference.wrapKey("raw", same, same, algorithm));
    const unwrap = (bytes) => own.unwrapKey("raw", bytes, key, algorithm, "AES-GCM", true, ["encrypt"]);
    assert.deepEqual(await own.exportKey("raw", await unwrap(wrapped)), await own.exportKey("raw", key));
    await assert.rejects(unwrap(wrapped.slice(1)), { name: "OperationError" });
  }
});

test("derivations give the same bits", async () => {
  for (const salt of [data, new Uint8Array()]) {
    const derive = async (subtle) => {
      const key = await subtle.importKey("raw", other, "HKDF", false, ["deriveKey"]);
      return subtle.exportKey(
        "raw",
        await subtle.deriveKey({ name: "hkdf", hash, salt, info: data }, key, { name: "HMAC", hash }, true, ["sign"]),
      );
    };
    assert.deepEqual(await derive(own), await derive(reference));
  }
  for (const algorithm of [{ name: "ECDH", namedCurve: "P-256" }, { name: "X25519" }]) {
    const [a, b] = await Promise.all([own, reference].map((subtle) => subtle.generateKey(algorithm, true, ["deriveBits"])));
    assert.deepEqual(
      await own.deriveBits({ ...algorithm, public: await copy(reference, own, b.publicKey, "raw") }, a.privateKey, 128),
      await reference.deriveBits({ ...algorithm, public: await copy(own, reference, a.publicKey, "raw") }, b.privateKey, 128),
    );
  }
});

test("the placeholder for random bytes is gone once the curves are installed", () => {
  assert.notDeepEqual(crypto.getRandomValues(new Uint8Array(32)), new Uint8Array(32));
});

test("mistakes have the same errors", async () => {
  const hmac = { name: "HMAC", hash };
  const p256 = { name: "ECDSA", namedCurve: "P-256" };
  const signer = (subtle) => subtle.importKey("raw", data, hmac, false, ["sign"]);
  const pairOf = (subtle, name, usage) => subtle.generateKey({ ...p256, name }, true, [usage]);
  const jwk = await reference.exportKey("jwk", (await reference.generateKey(p256, true, ["sign", "verify"])).publicKey);
  await own.importKey("jwk", { ...jwk, alg: "ES256" }, p256, false, ["verify"]);
  const mistakes = [
    (subtle) => subtle.importKey("jwk", { ...jwk, alg: "ES384" }, p256, false, ["verify"]),
    async (subtle) => {
      const [signing, agreeing] = [await pairOf(subtle, "ECDSA", "sign"), await pairOf(subtle, "ECDH", "deriveBits")];
      return subtle.deriveBits({ name: "ECDH", public: signing.publicKey }, agreeing.privateKey, 128);
    },
    async (subtle) => subtle.exportKey("raw", await signer(subtle)),
    async (subtle) => subtle.verify(hmac, await signer(subtle), data, data),
    async (subtle) => subtle.sign("Ed25519", await signer(subtle), data),
    async (subtle) => subtle.sign(hmac, await signer(subtle), "text"),
    (subtle) => subtle.importKey("raw", data, hmac, false, ["encrypt"]),
    (subtle) => subtle.importKey("raw", new Uint8Array(), hmac, false, ["sign"]),
    (subtle) => subtle.importKey("raw", data, "HMAC", false, ["sign"]),
    (subtle) => subtle.importKey("raw", data, "AES-GCM", false, ["encrypt"]),
    (subtle) => subtle.importKey("raw", data, "HKDF", true, ["deriveBits"]),
    (subtle) => subtle.importKey("raw", data, "ROT13", false, ["encrypt"]),
    (subtle) => subtle.importKey("raw", new Uint8Array(65).fill(4), p256, false, ["verify"]),
    (subtle) => subtle.importKey("spki", Uint8Array.of(0x30, 0x84, 1), p256, false, ["verify"]),
    (subtle) => subtle.importKey("jwk", { kty: "oct", k: "dGVh" }, p256, false, ["verify"]),
    (subtle) => subtle.importKey("jwk", { kty: "oct", k: "dGVh", alg: "HS256" }, hmac, false, ["sign"]),
    (subtle) => subtle.importKey("jwk", { kty: "oct", k: "dGVh", key_ops: ["verify"] }, hmac, false, ["sign"]),
  ];
  for (const mistake of mistakes) {
    const { name } = await mistake(reference).then(assert.fail, (error) => error);
    await assert.rejects(mistake(own), { name }, String(mistake));
  }
});
