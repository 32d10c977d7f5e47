// Makes the polyfills of FormatJS strict. By the standard, they replace a locale or numbering system that they lack.

import { define } from "./define.js";
import { choose } from "./locales.js";

/** @typedef {new (locale: string, options?: object) => { format(value: unknown): string, resolvedOptions(): { numberingSystem?: string } }} Service */

/** @param {Record<string, Record<string, string>>} services The constructors of `Intl` that are there, each with the name of each locale's data. */
export function install(services) {
  const intl = /** @type {Record<string, Service>} */ (/** @type {unknown} */ (Intl));
  for (const [name, data] of Object.entries(services)) {
    /** @type {(service: Service, values: any[], target?: Function) => object} */
    const construct = (service, [locales, options], target = service) => {
      const [locale, extension] = choose(locales, Object.keys(data));
      const formatter = Reflect.construct(service, [data[locale] + extension.toLowerCase(), options], target);
      const wanted = options?.numberingSystem ?? /-nu-(\w+)/.exec(extension)?.[1];
      if (!wanted || (formatter.resolvedOptions().numberingSystem ?? wanted) === wanted) return formatter;
      throw new RangeError(`the numbering system "${wanted}" is not supported for "${locale}"`);
    };
    define(intl, { [name]: new Proxy(intl[name], { construct, apply: (service, _, values) => construct(service, values) }) });
  }

  for (const { prototype } of services.NumberFormat ? [Number, BigInt] : []) {
    define(prototype, {
      toLocaleString(/** @type {string} */ locales, /** @type {object} */ options) {
        return new intl.NumberFormat(locales, options).format(this.valueOf());
      },
    });
  }
}
