// Changes of the summary, as JSON merge patches (RFC 7396).

/**
 * Applies `patch` to `value`. Unchanged parts keep their identity.
 * @param {unknown} value
 * @param {unknown} patch
 * @returns {unknown}
 */
export function merge(value, patch) {
  if (!isObject(patch)) return patch;
  /** @type {Map<string, unknown>} */
  const merged = new Map(isObject(value) ? Object.entries(value) : []);
  for (const [name, part] of Object.entries(patch)) {
    if (part === null) merged.delete(name);
    else merged.set(name, merge(merged.get(name), part));
  }
  // Names are untrusted: `__proto__` is treated like any other.
  return Object.fromEntries(merged);
}

/**
 * @param {unknown} value
 * @returns {value is Record<string, unknown>}
 */
function isObject(value) {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
