// PBKDF2 by the node. The engine would need minutes for the iterations that a password needs.

// @ts-expect-error The bindings of a component provide it.
import { pbkdf2 } from "wattle:passwords/hashing@0.1.0";
import { algorithms, bytesOf, failure, hashOf, secretOf } from "./keys.js";

export function install() {
  algorithms.set("PBKDF2", {
    usages: ["deriveBits", "deriveKey"],
    describe: () => ({}),
    derive(parameters, key, bits) {
      const [digest, salt, iterations] = [
        hashOf(parameters).name.replace("SHA-", "sha"),
        bytesOf(parameters.salt),
        Number(parameters.iterations),
      ];
      // The bindings would wrap other numbers around.
      if (iterations !== iterations >>> 0) throw new TypeError(`the iterations must be a whole number of 32 bits, but are ${iterations}`);
      if (bits === undefined || bits !== bits >>> 0) throw failure("OperationError", "PBKDF2 needs a length");
      try {
        return pbkdf2(digest, secretOf(key), salt, iterations, bits / 8);
      } catch (error) {
        throw failure("OperationError", Object(error).payload?.val ?? String(error));
      }
    },
  });
}
