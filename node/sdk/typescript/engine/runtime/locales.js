/**
 * The first of the requested locales that has data, or the default. Later ones are the caller's own fallbacks.
 * @param {unknown} locales
 * @param {string[]} supported The first is the default.
 * @returns {[locale: string, extension: string]}
 */
export function choose(locales, supported) {
  const requested = requestedOf(locales);
  for (const tag of requested.length > 0 ? requested : supported) {
    const [base] = tag.toLowerCase().split("-u-");
    const found = supported.find((one) => one.toLowerCase() === base);
    if (found) return [found, tag.slice(base.length)];
  }
  throw new RangeError(`the locale "${requested[0]}" is not in this component: add it to "wattle": { "locales": [...] } in package.json`);
}

/** The tags that a caller asks for. "default" is the customary way to ask for none. */
export function requestedOf(/** @type {unknown} */ locales) {
  return [locales ?? []]
    .flat()
    .map(String)
    .filter((tag) => tag.toLowerCase() !== "default");
}
