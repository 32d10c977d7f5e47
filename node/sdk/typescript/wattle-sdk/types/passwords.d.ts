/**
 * Hashes a password with a random salt. The result is a PHC string, which contains the salt and the cost.
 * @param {string | Uint8Array} password
 * @returns {string}
 */
export declare function hash(password: string | Uint8Array): string;
/**
 * Whether a password matches a PHC string of Argon2. A malformed one is `invalid`, and one beyond the component's limits `too-costly`.
 * @param {string | Uint8Array} password
 * @param {string} hash
 * @returns {boolean}
 */
export declare function verify(password: string | Uint8Array, hash: string): boolean;
