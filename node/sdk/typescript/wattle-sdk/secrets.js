// The component's secrets. Read a secret for each use, so that a rotation takes effect.

import * as host from "#host/secrets";
import { WattleError } from "./error.js";
import { call, toText } from "./internal.js";

/**
 * The bytes of an optional secret.
 * @param {string} name
 */
export function get(name) {
  return call(() => host.get(name));
}

/**
 * The text of a secret that must exist.
 * @param {string} name
 */
export function require(name) {
  const value = get(name);
  if (value) return toText(value);
  throw new WattleError("not-found", `the secret "${name}" is missing: set it with "wattle secret put"`);
}
