// Chooses the parts of `runtime` that a bundle needs, and bundles them into code that defines `__wattle`.

import { realpathSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { collation } from "./collation.js";
import { intl } from "./intl.js";
import { locate } from "./packages.js";
import { cases, casing, normalization, properties } from "./unicode.js";

/** @import { Uses } from "./survey.js" */
/** @typedef {[module: string, arguments?: unknown[]]} Part A module, and the arguments of its `install` if it has one. All imports run first. */

/** The interface through which the node derives keys with PBKDF2. */
export const HASHING = "wattle:passwords/hashing@0.1.0";

const ENTRY = fileURLToPath(new URL("../runtime/prelude.js", import.meta.url));
const MATCHER = join(ENTRY, "../matcher.js");

/** The globals of the engine that Node.js lacks. */
const ENGINE_GLOBALS = ["self", "addEventListener", "removeEventListener"];

/** The optional modules of WebCrypto, by the names of their algorithms. */
const ALGORITHMS = {
  "./crypto/aes.js": /^AES-/i,
  "./crypto/curves.js": /^(ECDSA|ECDH|Ed25519|X25519)$/i,
  "./crypto/pbkdf2.js": /^PBKDF2$/i,
};

/**
 * @param {string} project
 * @param {Uses} uses
 * @returns {Promise<{ code: string, imports: string[] }>}
 */
export async function bundlePrelude(project, uses) {
  // The arguments stay a string. The minifier would turn their keys into identifiers, some of which are too new for jco.
  const statements = [...parts(project, uses)].map(([module, values], index) =>
    values
      ? `import { install as install${index} } from "${module}"; install${index}(...JSON.parse(${JSON.stringify(JSON.stringify(values))}));`
      : `import "${module}";`,
  );
  // The program that runs is jco, and Rolldown is its dependency.
  const path = createRequire(realpathSync(process.argv[1])).resolve("rolldown");
  /** @type {typeof import("rolldown")} */
  const { rolldown } = await import(pathToFileURL(path).href);
  const build = await rolldown({
    input: ENTRY,
    external: [HASHING],
    tsconfig: false,
    checks: { pluginTimings: false },
    plugins: [
      {
        name: "prelude",
        load: (id) => (id === ENTRY ? `export * from "./errors.js"; ${statements.join("\n")}` : null),
        resolveId(id, importer) {
          if (!importer) return id;
          if (id === "@formatjs/intl-localematcher" && importer !== MATCHER) return MATCHER;
          if (!id.startsWith("@") || !importer.startsWith(join(ENTRY, ".."))) return null;
          return this.resolve(id, join(locate(project, id.split("/", 2).join("/")), "package.json"));
        },
      },
    ],
  });
  try {
    const { output } = await build.generate({
      format: "iife",
      name: "__wattle",
      globals: { [HASHING]: "__wattleHashing" },
      minify: true,
      keepNames: true,
    });
    const [{ code, imports }] = output;
    const hashing = imports.includes(HASHING) ? `import * as __wattleHashing from "${HASHING}";` : "";
    // The bundle's own variables may have the names of globals that the prelude uses.
    const globals = uses.variables.filter((name) => name in globalThis || ENGINE_GLOBALS.includes(name));
    return { code: `${hashing} const __wattle = (({ ${globals} }) => { ${code}\nreturn __wattle; })(globalThis);`, imports };
  } finally {
    await build.close();
  }
}

/** @returns {Generator<Part>} */
function* parts(/** @type {string} */ project, /** @type {Uses} */ uses) {
  const reads = (/** @type {string[]} */ ...names) => names.some((name) => uses.members.has(name));
  const strings = [...uses.strings];

  // `toLocaleLowerCase` builds on it.
  if (uses.mentions("LowerCase")) yield ["./sigma.js", casing()];
  yield ["./locale-methods.js", []];
  yield* intl(project, uses);
  if (reads("normalize", "localeCompare", "Collator")) {
    const tables = normalization();
    yield ["./normalize.js", [tables]];
    if (reads("localeCompare", "Collator")) yield ["./collator.js", [collation(), tables.ranks]];
  }
  if (uses.mentions("RegExp")) yield ["./regexp.js", [properties(strings), cases()]];

  if (uses.mentions("webcrypto")) yield ["./crypto/random.js", []];
  if (!reads("subtle") && !uses.mentions("subtle.")) return;
  yield ["./crypto/subtle.js", []];
  for (const [module, names] of Object.entries(ALGORITHMS)) if (strings.some((text) => names.test(text))) yield [module, []];
}
