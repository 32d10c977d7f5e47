// The `webcrypto` of jco's `node:crypto` calls these methods with itself as the receiver, which the engine refuses.

import { define } from "../define.js";

export function install() {
  const { getRandomValues, randomUUID } = Crypto.prototype;
  define(Crypto.prototype, { getRandomValues: getRandomValues.bind(crypto), randomUUID: randomUUID.bind(crypto) });
}
