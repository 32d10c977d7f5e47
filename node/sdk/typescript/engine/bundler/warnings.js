// Warns of what the engine lacks, and the prelude does not supply.

/** @import { Uses } from "./survey.js" */

const MISSING = [
  "Atomics",
  "BroadcastChannel",
  "EventSource",
  "FileReader",
  "MessageChannel",
  "SharedArrayBuffer",
  "Temporal",
  "TextDecoderStream",
  "TextEncoderStream",
  "URLPattern",
  "WebAssembly",
  "WebSocket",
  "Worker",
  "XMLHttpRequest",
  "__dirname",
  "__filename",
  "caches",
  "document",
  "indexedDB",
  "localStorage",
  "navigator",
  "window",
  "Intl.DisplayNames",
  "Intl.DurationFormat",
  "Intl.Segmenter",
  "Intl.supportedValuesOf",
];

/**
 * @param {Uses} uses
 * @param {string[]} imports The interfaces that the bundle imports.
 * @param {Map<string, string>} builtins The modules of Node.js that it imports, each with an importer.
 */
export function* warnings(uses, imports, builtins) {
  for (const name of MISSING) {
    const position = uses.reliesOn(name);
    if (position) yield `${position.file}:${position.line}: ${name} does not exist in a component, so this code will throw an exception`;
  }
  for (const { file, line } of uses.evaluations.toSorted((a, b) => a.line - b.line)) {
    yield `${file}:${line}: the build can't see the code that is evaluated here. A regular expression literal in it with the flag i or v ` +
      "may match differently than in Node.js, so use new RegExp there";
  }
  for (const id of imports.filter((id) => id.startsWith("jco:node/"))) {
    const name = id.replace(/^jco:node\/|@.*/g, "").replaceAll("-", "_");
    const cause = builtins.has(name) ? `${builtins.get(name)} imports node:${name}, which` : "a module of Node.js";
    yield `${cause} needs the interface ${id}. A node does not provide it, and will refuse the component`;
  }
}
