// The origin of the message that is being handled, and its rejection.

import * as host from "#host/delivery";
import { WattleError } from "./error.js";
import { call } from "./internal.js";

/** The site at which the message was published, as `send` accepts it, if that is known. */
export function origin() {
  return host.origin();
}

/** The app through whose provider the message was published, if that is known. */
export function originApp() {
  return host.originApp();
}

/**
 * Fails the message for good, even if the handler catches the exception. A durable message is parked at once.
 * @param {unknown} reason
 * @returns {never}
 */
export function reject(reason) {
  call(() => host.reject(String(reason)));
  throw new WattleError("rejected", String(reason));
}
