/**
 * Sets properties as built-in ones are: writable, and not enumerable.
 * @param {object} target
 * @param {Record<string, unknown>} members
 */
export function define(target, members) {
  for (const [name, value] of Object.entries(members)) Object.defineProperty(target, name, { value, writable: true, configurable: true });
}
