// The configuration of jco's bundler, Rolldown. It surveys the finished bundle, and puts what that needs in front of it.

import { readFileSync, writeFileSync } from "node:fs";
import { relative, resolve } from "node:path";
import { find, tabulate } from "../positions.js";
import { transform } from "./literals.js";
import { HASHING, bundlePrelude } from "./prelude.js";
import { survey } from "./survey.js";
import { warnings } from "./warnings.js";

/** @import { Plugin, RolldownOptions } from "rolldown" */

/** A WIT interface. jco itself treats only those of `wasi:` as external. */
const INTERFACE = /^(?!node:)[\w-]+:[\w-]+\//;

/**
 * @param {string} project The folder of `package.json`.
 * @param {string | URL} world A WIT file that ends with the component's world. It gets the imports that the prelude needs.
 * @returns {RolldownOptions}
 */
export function configure(project, world) {
  return {
    external: INTERFACE,
    // With its default target, the bundler warns about each `bigint` literal.
    transform: { target: "esnext" },
    output: {
      // A component keeps its source text in memory.
      comments: { legal: true, annotation: false, jsdoc: false },
      sourcemap: "hidden",
      sourcemapExcludeSources: true,
      sourcemapPathTransform: (path, map) => nameOf(project, resolve(map, "..", path)),
    },
    plugins: [plugin(project, world)],
  };
}

/** @returns {Plugin} */
function plugin(/** @type {string} */ project, /** @type {string | URL} */ world) {
  /** @type {Map<string, string>} The modules of Node.js that are imported, each with one importer. */
  const builtins = new Map();
  return {
    name: "wattle",
    transform,

    options({ plugins }) {
      for (const other of /** @type {Plugin[][]} */ (plugins).flat()) keepMappings(other);
    },

    resolveId(id, importer) {
      if (importer && !importer.startsWith("\0") && !importer.includes("/@bytecodealliance/") && /^(node:)?\w+(\/promises)?$/.test(id)) {
        builtins.set(id.replace(/^node:|\/promises$/g, ""), nameOf(project, importer));
      }
    },

    async generateBundle(_options, bundle) {
      for (const [name, chunk] of Object.entries(bundle)) {
        // jco refuses assets, and the source map is one.
        if (name.endsWith(".map")) delete bundle[name];
        if (chunk.type !== "chunk") continue;
        const table = tabulate(chunk.map?.sources.map(String) ?? [], chunk.map?.mappings ?? "");
        const searched = { ...table };
        const uses = survey(this.parse(chunk.code), chunk.code, (line, column) => find(searched, line, column));
        for (const warning of warnings(uses, chunk.imports, builtins)) console.error(`warning: ${warning}`);

        const prelude = await bundlePrelude(project, uses);
        if (prelude.imports.includes(HASHING)) {
          writeFileSync(world, readFileSync(world, "utf8").replace(/}\s*$/, `import ${HASHING}; }`));
          console.error(`note: the bundle names PBKDF2, so the component imports ${HASHING}, and needs nodes of Wattle 0.4 or later`);
        }
        const offset = prelude.code.split(/\r\n?|[\n\u2028\u2029]/).length + 1;
        const traces = `__wattle.traceErrors(${JSON.stringify(table)}, ${offset});`;
        const exports = uses.exports.map((local) => `__wattle.watchExport(${local});`);
        chunk.code = [prelude.code, traces, chunk.code, ...exports].join("\n");
      }
    },
  };
}

/** jco's plugins rewrite expressions within their lines. They return no source map, so the module would lose its own. */
function keepMappings(/** @type {Plugin} */ plugin) {
  const { transform } = plugin;
  if (typeof transform !== "function") return;
  plugin.transform = async function (...parameters) {
    const result = await transform.apply(this, parameters);
    return typeof result === "string" ? { code: result, map: null } : result;
  };
}

/** A module's name in a stack trace, which is the same on every machine. */
function nameOf(/** @type {string} */ project, /** @type {string} */ path) {
  const installed = path.lastIndexOf("/node_modules/");
  return installed < 0 ? relative(project, path) : path.slice(installed + 1);
}
