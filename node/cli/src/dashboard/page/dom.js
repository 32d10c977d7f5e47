// DOM helpers. Text from the mesh always becomes a text node or an attribute value, never markup.

const SVG = "http://www.w3.org/2000/svg";

/** @typedef {Node | string | number | null | undefined | false} Child */
/** @typedef {Record<string, string | number | boolean | null | undefined>} Attributes */

/**
 * Creates an HTML element.
 * @param {string} name
 * @param {Attributes} [attributes]
 * @param {...(Child | Child[])} children
 * @returns {HTMLElement}
 */
export function h(name, attributes = {}, ...children) {
  return fill(document.createElement(name), attributes, children);
}

/**
 * Creates an SVG element.
 * @param {string} name
 * @param {Attributes} [attributes]
 * @param {...(Child | Child[])} children
 * @returns {SVGElement}
 */
export function s(name, attributes = {}, ...children) {
  return fill(/** @type {SVGElement} */ (document.createElementNS(SVG, name)), attributes, children);
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 * @returns {E}
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    element.setAttribute(name, value === true ? "" : String(value));
  }
  for (const child of children.flat()) {
    if (child === null || child === undefined || child === false) continue;
    element.append(child instanceof Node ? child : String(child));
  }
  return element;
}

/** The elements that `keep` has cached, by name. */
/** @type {Map<string, {inputs: unknown[], element: Element}>} */
const kept = new Map();

/** @type {WeakSet<Node>} */
const isKept = new WeakSet();

/**
 * Caches an expensive element, and rebuilds it only when one of its `inputs` changes.
 * @param {string} name
 * @param {unknown[]} inputs
 * @param {() => Element} make
 */
export function keep(name, inputs, make) {
  const known = kept.get(name);
  if (known && inputs.every((input, at) => input === known.inputs[at])) return known.element;
  const next = make();
  if (known) adopt(known.element, next);
  const element = known?.element ?? next;
  kept.set(name, { inputs, element });
  isKept.add(element);
  return element;
}

/**
 * Updates `element` to have `children`. Unchanged nodes are kept, and with them the user's position, selection and
 * expanded sections.
 * @param {Element} element
 * @param {Node[]} children
 */
export function update(element, children) {
  let known = element.firstChild;
  for (const child of children) {
    if (known === child) known = child.nextSibling;
    else if (!known || isKept.has(child) || isKept.has(known) || !isSameKind(known, child)) element.insertBefore(child, known);
    else {
      adopt(known, child);
      known = known.nextSibling;
    }
  }
  while (known) {
    const next = known.nextSibling;
    known.remove();
    known = next;
  }
}

/**
 * @param {Node} known
 * @param {Node} next
 */
function isSameKind(known, next) {
  if (known.nodeName !== next.nodeName) return false;
  if (!(known instanceof Element) || !(next instanceof Element)) return true;
  return known.getAttribute("data-key") === next.getAttribute("data-key");
}

/**
 * @param {Node} known
 * @param {Node} next
 */
function adopt(known, next) {
  if (!(known instanceof Element) || !(next instanceof Element)) {
    if (known.nodeValue !== next.nodeValue) known.nodeValue = next.nodeValue;
    return;
  }
  // Keep what the user has expanded or typed.
  const own = known instanceof HTMLDetailsElement ? ["open"] : [];
  for (const { name } of [...known.attributes]) {
    if (!next.hasAttribute(name) && !own.includes(name)) known.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (known.getAttribute(name) !== value) known.setAttribute(name, value);
  }
  if (known instanceof HTMLInputElement && next instanceof HTMLInputElement) {
    if (document.activeElement !== known) known.value = next.value;
  }
  // It draws itself.
  if (!known.hasAttribute("data-own")) update(known, [...next.childNodes]);
}
