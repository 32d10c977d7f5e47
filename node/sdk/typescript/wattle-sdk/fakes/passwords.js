// Argon2 in JavaScript. Its hashes and those of a node are interchangeable.

import { randomBytes } from "node:crypto";
import { failure } from "./state.js";

// A project without passwords does not install it.
const argon2 = await import("@noble/hashes/argon2.js").catch(() => undefined);

/** The cost of a new hash: memory in KiB, passes and lanes. */
const COST = { m: 19_456, t: 2, p: 1 };
/** The default of `limits.memory`, in KiB. */
const MAX_MEMORY = 65_536;
/** Maximum memory times passes, in KiB. */
const MAX_WORK = 4 * 1024 * 1024;
const MAX_LANES = 255;

const PHC = /^\$(argon2(?:id|i|d))(?:\$v=(16|19))?\$m=(\d+),t=(\d+),p=(\d+)\$([A-Za-z\d+/]{11,})\$([A-Za-z\d+/]{14,})$/;

export function hash(/** @type {Uint8Array} */ password) {
  const salt = randomBytes(16);
  const digest = library().argon2id(password, salt, { ...COST, dkLen: 32 });
  const encode = (/** @type {Uint8Array} */ bytes) => Buffer.from(bytes).toString("base64").replaceAll("=", "");
  return `$argon2id$v=19$m=${COST.m},t=${COST.t},p=${COST.p}$${encode(salt)}$${encode(digest)}`;
}

export function verify(/** @type {Uint8Array} */ password, /** @type {string} */ hash) {
  const match = PHC.exec(hash);
  if (!match) throw failure("invalid", "the hash is not a PHC string of Argon2, such as $argon2id$v=19$m=19456,t=2,p=1$SALT$HASH");
  const [version, m, t, p] = [match[2] ?? 19, ...match.slice(3, 6)].map(Number);
  const [salt, expected] = match.slice(6).map((text) => Buffer.from(text, "base64"));
  if (t < 1 || p < 1 || m < 8 * p) throw failure("invalid", `m=${m},t=${t},p=${p} is not a cost of Argon2`);
  if (m > MAX_MEMORY || m * t > MAX_WORK || p > MAX_LANES) {
    throw failure("too-costly", `the cost m=${m},t=${t},p=${p} exceeds the default limits of a component`);
  }
  const derive = library()[/** @type {"argon2id" | "argon2i" | "argon2d"} */ (match[1])];
  return expected.equals(derive(password, salt, { version, m, t, p, dkLen: expected.length }));
}

function library() {
  if (argon2) return argon2;
  throw new Error('tests with passwords need the package @noble/hashes: run "wattle add passwords" and "npm install"');
}
