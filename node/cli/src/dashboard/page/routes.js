// Routing. The whole location is in the URL fragment, so links, the back button and bookmarks work.

/** @typedef {import("./types.js").Place} Place */

/**
 * The place that a fragment names.
 * @param {string} fragment
 * @returns {Place}
 */
export function read(fragment) {
  const [path = "", query = ""] = fragment.replace(/^#?\/?/, "").split("?", 2);
  const [view = "", ...names] = path.split("/").map(decoded);
  return { view, names, query: new URLSearchParams(query) };
}

/**
 * The fragment of a place.
 * @param {string[]} path
 * @param {Record<string, string>} [query]
 */
export function to(path, query = {}) {
  const words = path.map(encodeURIComponent).join("/");
  const rest = new URLSearchParams(Object.entries(query).filter(([, value]) => value !== ""));
  return `#/${words}${rest.size > 0 ? `?${rest}` : ""}`;
}

/**
 * The same place with another value in its query.
 * @param {Place} place
 * @param {Record<string, string>} change
 */
export function change(place, change) {
  const query = { ...Object.fromEntries(place.query), ...change };
  return to([place.view, ...place.names], query);
}

/** @param {string} word */
function decoded(word) {
  try {
    return decodeURIComponent(word);
  } catch {
    return word;
  }
}
