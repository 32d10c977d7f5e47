// Password hashing with Argon2id, which the node computes at native speed.

import * as host from "#host/passwords";
import { call, toBytes } from "./internal.js";

/**
 * Hashes a password with a random salt. The result is a PHC string, which contains the salt and the cost.
 * @param {string | Uint8Array} password
 * @returns {string}
 */
export function hash(password) {
  return call(() => host.hash(toBytes(password)));
}

/**
 * Whether a password matches a PHC string of Argon2. A malformed one is `invalid`, and one beyond the component's limits `too-costly`.
 * @param {string | Uint8Array} password
 * @param {string} hash
 * @returns {boolean}
 */
export function verify(password, hash) {
  return call(() => host.verify(toBytes(password), hash));
}
