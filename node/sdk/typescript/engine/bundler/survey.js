// Finds out which features a bundle may use. It runs after tree shaking, so a library's unused parts do not count.

import { isOwn } from "../positions.js";

/** @import { Position } from "../positions.js" */
/** @typedef {{ type: string, start: number, [field: string]: any }} Node A node of an ESTree. */
/**
 * @typedef {object} Uses
 * @property {Set<string>} members The names of the properties that it reads.
 * @property {Set<string>} strings Its strings, and the patterns of its regular expressions.
 * @property {Set<string>} locales The locales that it passes directly.
 * @property {Set<string>} tags Other strings that may be meant as locales.
 * @property {string[]} variables The variables at its top level.
 * @property {string[]} exports The variables that it exports.
 * @property {Position[]} evaluations Where the author's code calls `eval` or `Function`.
 * @property {(word: string) => boolean} mentions
 * @property {(name: string) => Position | undefined} reliesOn Where the author's code uses a global, or `Intl.NAME`, without a test for it.
 */

const LANGUAGE_AND_REGION = /^[a-z]{2,3}(-[A-Z][a-z]{3})?-([A-Z]{2}|\d{3})(-u(-\w+)+)?$/;
const TAKES_LOCALES = /^(toLocale(Date|Time)?String|(DateTime|Number|List|RelativeTime)Format|PluralRules|setLocale)$/;

/**
 * @param {object} program
 * @param {string} code
 * @param {(line: number, column: number) => Position | undefined} sourceOf
 * @returns {Uses}
 */
export function survey(program, code, sourceOf) {
  /** @type {Pick<Uses, "members" | "strings" | "locales" | "tags" | "exports" | "evaluations">} */
  const uses = { members: new Set(), strings: new Set(), locales: new Set(), tags: new Set(), exports: [], evaluations: [] };
  /** @type {Map<string, number[]>} */
  const references = new Map();
  /** @type {Set<string>} The names that are declared somewhere, or tested with `typeof`. */
  const known = new Set();

  const inOwnCode = (/** @type {number} */ offset) => {
    const lines = code.slice(0, offset).split("\n");
    const position = sourceOf(lines.length, (lines.at(-1)?.length ?? 0) + 1);
    return position && isOwn(position.file) ? position : undefined;
  };

  walk(/** @type {Node} */ (program), (node, parent, field) => {
    const text = node.type === "TemplateElement" ? node.value.raw : (node.regex?.pattern ?? node.value);
    if (typeof text === "string") uses.strings.add(text);
    if (node.type === "Literal" && LANGUAGE_AND_REGION.test(text) && inOwnCode(node.start)) uses.tags.add(text);
    if (node.type === "Property" && nameOf(node.key) === "locale") addLiterals(uses.tags, node.value);
    if (node.callee && TAKES_LOCALES.test(nameOf(node.callee.property ?? node.callee))) addLiterals(uses.locales, node.arguments[0]);
    const evaluation = node.callee && /^(eval|Function)$/.test(globalOf(node.callee)) && inOwnCode(node.start);
    if (evaluation) uses.evaluations.push(evaluation);
    if (node.type === "ExportSpecifier") uses.exports.push(node.local.name);

    const isAssigned = parent.type === "AssignmentExpression" && field === "left";
    if (node.type === "MemberExpression" && !isAssigned) uses.members.add(nameOf(node.property));
    if (node.type === "Property" && parent.type === "ObjectPattern") uses.members.add(nameOf(node.key));

    const isVariable = node.type === "Identifier" && field !== "key" && field !== "property";
    const name = isVariable ? node.name : node.object?.name === "Intl" && `Intl.${nameOf(node.property)}`;
    if (!name) return;
    if (parent.operator === "typeof" || /^(id|params?|local|test)$/.test(field)) known.add(name);
    else if (references.has(name)) references.get(name)?.push(node.start);
    else references.set(name, [node.start]);
  });

  /** @type {Uses["reliesOn"]} */
  const reliesOn = (name) => (known.has(name) ? undefined : references.get(name)?.map(inOwnCode).find(Boolean));
  return { ...uses, variables: variablesOf(/** @type {Node} */ (program)), reliesOn, mentions: (word) => code.includes(word) };
}

function variablesOf(/** @type {Node} */ program) {
  /** @type {Set<string>} */
  const names = new Set();
  for (const statement of program.body) {
    for (const { id, local } of statement.declarations ?? statement.specifiers ?? [statement]) {
      walk({ type: "Binding", start: 0, target: id ?? local }, (node) => node.type === "Identifier" && names.add(node.name));
    }
  }
  return [...names];
}

/**
 * Visits all nodes without recursion, since generated code nests deeply.
 * @param {Node} root
 * @param {(node: Node, parent: Node, field: string) => void} visit
 */
export function walk(root, visit) {
  const pending = [root];
  for (let parent = pending.pop(); parent; parent = pending.pop()) {
    for (const [field, value] of Object.entries(parent)) {
      for (const node of Array.isArray(value) ? value : [value]) {
        if (typeof node?.type !== "string") continue;
        visit(node, parent, field);
        pending.push(node);
      }
    }
  }
}

/** @returns {string} */
function nameOf(/** @type {Node} */ key) {
  return key.name ?? String(key.value);
}

/**
 * The name in `name`, `globalThis.name` or `(0, name)`.
 * @returns {string}
 */
function globalOf(/** @type {Node} */ node) {
  const inner = node.expression ?? node.expressions?.at(-1) ?? (node.object?.name === "globalThis" ? node.property : undefined);
  return inner?.type ? globalOf(inner) : (node.name ?? "");
}

function addLiterals(/** @type {Set<string>} */ strings, /** @type {Node | undefined} */ node) {
  for (const element of node?.elements ?? [node]) if (typeof element?.value === "string") strings.add(element.value);
}
