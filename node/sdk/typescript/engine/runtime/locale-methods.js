// The engine's methods with `Locale` in their names ignore their arguments. These are right, or throw.

import { define } from "./define.js";

/** The languages with their own rules for upper and lower case. */
const SPECIAL_CASING = /^(az|el|hy|lt|tr)(-|$)/i;

/** The parts that are installed later replace the methods that the bundle uses. */
export function install() {
  const methods = [
    [Date, "toLocaleString"],
    [Date, "toLocaleDateString"],
    [Date, "toLocaleTimeString"],
    [Number, "toLocaleString"],
    [BigInt, "toLocaleString"],
    [String, "localeCompare"],
  ];
  for (const [{ prototype }, name] of /** @type {[Function, string][]} */ (methods)) {
    define(prototype, {
      [name]() {
        throw new TypeError(`${name} is not in this component, because the build found no use of it: call it by its name`);
      },
    });
  }
  for (const { prototype } of [Array, Object.getPrototypeOf(Uint8Array)]) define(prototype, { toLocaleString: joinElements });
  define(String.prototype, {
    toLocaleLowerCase: casing(String.prototype.toLowerCase),
    toLocaleUpperCase: casing(String.prototype.toUpperCase),
  });
}

/** @this {ArrayLike<any>} */
function joinElements(/** @type {unknown} */ locales, /** @type {unknown} */ options) {
  return Array.from(this, (element) => element?.toLocaleString(locales, options) ?? "").join(",");
}

function casing(/** @type {(this: string) => string} */ convert) {
  return /** @this {string} */ function (/** @type {unknown} */ locales) {
    const locale = String([locales].flat()[0]);
    if (SPECIAL_CASING.test(locale)) throw new RangeError(`the engine has no rules for upper and lower case in "${locale}"`);
    return convert.call(this);
  };
}
