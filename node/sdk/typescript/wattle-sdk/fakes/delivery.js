import { failure, state } from "./state.js";

export const origin = () => state.handling?.origin;
export const originApp = () => (state.handling ? state.originApp : undefined);

export function reject(/** @type {string} */ reason) {
  if (!state.handling) throw failure("no-message", "no message is being handled: call the handler with testing.deliver");
  state.handling.rejection ??= reason;
}
