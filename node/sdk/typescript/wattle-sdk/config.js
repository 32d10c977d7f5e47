// The component's `config` from the manifest, with its overrides.

import * as host from "#host/config";
import { WattleError } from "./error.js";
import { call } from "./internal.js";

/**
 * An optional setting.
 * @param {string} name
 */
export function get(name) {
  return call(() => host.get(name));
}

/**
 * A setting that must exist.
 * @param {string} name
 */
export function require(name) {
  const value = get(name);
  if (value !== undefined) return value;
  throw new WattleError("not-found", `the setting "${name}" is missing: add it to the component's config`);
}
