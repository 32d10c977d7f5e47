// Bundles small projects as jco does, without making components of them.

import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { rolldown } from "rolldown";
import { parseAst } from "rolldown/parseAst";
import { configure } from "../../engine/bundler/config.js";
import { intl } from "../../engine/bundler/intl.js";
import { survey } from "../../engine/bundler/survey.js";
import { frames } from "../../engine/runtime/errors.js";

async function bundle(context, files, plugins = []) {
  const project = mkdtempSync(join(tmpdir(), "wattle-bundler-"));
  context.after(() => rmSync(project, { recursive: true }));
  for (const [path, text] of Object.entries({ "package.json": "{}", "world.wit": "world w { include s; }\n", ...files })) {
    mkdirSync(dirname(join(project, path)), { recursive: true });
    writeFileSync(join(project, path), text);
  }
  const log = context.mock.method(console, "error", () => {});
  const { output, ...config } = configure(project, join(project, "world.wit"));
  const build = await rolldown({
    ...config,
    input: join(project, "src/main.ts"),
    cwd: join(project, "src"),
    plugins: [config.plugins, plugins],
  });
  const [{ code }, ...assets] = (await build.generate(output)).output;
  assert.deepEqual(assets, []);
  return { code, world: readFileSync(join(project, "world.wit"), "utf8"), warnings: log.mock.calls.map((call) => call.arguments[0]) };
}

test("a position in the bundle becomes one in the author's file, also after another plugin has changed it", async (context) => {
  const { code } = await bundle(
    context,
    {
      "src/main.ts": 'import { read } from "./ovens/read.ts";\nexport const value = () => read({});',
      "src/ovens/read.ts":
        "interface Sample {\n  reading?: any;\n}\nexport function read(sample: Sample) {\n  return [/a/,\n    sample.reading.celsius];\n}",
    },
    [{ name: "rewrite", transform: (text) => text.replace("/a/", "/[a]/") }],
  );
  const [table, offset] = JSON.parse(`[${/^__wattle\.traceErrors\((.*)\);$/m.exec(code)[1]}]`);
  const lines = code.split("\n");
  const line = lines.findIndex((text) => text.includes("sample.reading"));
  const position = `${line + 1}:${lines[line].indexOf("sample.reading") + 1}`;
  const stack = `async*read$1@main.js:${position}\nprelude@main.js:1:5\nbinding@/tmp/initializer.js:${position}\nouter/<@main.js:${position}\n`;
  assert.deepEqual(frames(stack, table, offset), ["    at read (src/ovens/read.ts:6:5)", "    at src/ovens/read.ts:6:5"]);
});

test("only code that survives tree shaking adds to the prelude and the world", async (context) => {
  const library = 'export const derive = (key) => crypto.subtle.importKey("raw", key, "PBKDF2");\nexport const twice = (n) => 2 * n;';
  const importing = (name) => bundle(context, { "src/main.ts": `export { ${name} } from "./library.js";`, "src/library.js": library });
  const [plain, deriving] = [await importing("twice"), await importing("derive")];
  assert.deepEqual([plain.world, plain.code.includes("SubtleCrypto")], ["world w { include s; }\n", false]);
  assert.deepEqual(
    [deriving.world, deriving.code.includes("SubtleCrypto")],
    ["world w { include s; import wattle:passwords/hashing@0.1.0; }", true],
  );
});

test("the build says that it has added an import to the world", async (context) => {
  const { warnings } = await bundle(context, { "src/main.ts": 'export const f = (key) => crypto.subtle.importKey("raw", key, "PBKDF2");' });
  assert.match(warnings.join("\n"), /^note: .* imports wattle:passwords\/hashing@0.1.0, and needs nodes of Wattle 0.4 or later$/);
});

test("a few strings that look like locales are included, and many are only reported", async (context) => {
  const naming = async (tags) => {
    const main = `export const all = ${JSON.stringify(tags)};\nexport const day = () => new Date().toLocaleDateString("en");`;
    return (await bundle(context, { "src/main.ts": main })).warnings.map((text) => text.split(". If")[0]);
  };
  assert.deepEqual(await naming(["en-GB"]), ["note: the component includes the locales en-US, en, en-GB"]);
  assert.deepEqual(await naming(["de-DE", "fr-FR", { locale: "it" }, "pl-PL"]), [
    "warning: the code names 4 locales that are not included: de-DE, fr-FR, it, pl-PL",
    "note: the component includes the locales en-US, en",
  ]);
});

test("a library that tests for Intl.Locale gets it", () => {
  const code = 'export const hasWeeks = () => typeof Intl.Locale === "function" && "getWeekInfo" in Intl.Locale.prototype;';
  const uses = survey(parseAst(code), code, () => ({ file: "node_modules/library/index.js", line: 1, column: 1 }));
  assert.ok([...intl("", uses)].some(([module]) => module.startsWith("@formatjs/intl-locale/")));
});

test("a sigma at the end of a word has its own lower case", async (context) => {
  const { code } = await bundle(context, { "src/main.ts": "export const lower = (text) => text.toLowerCase();" });
  // Like the engine's, this converts each character by itself.
  const engine = `{ const { toLowerCase } = ""; String.prototype.toLowerCase = function () { return [...this].map((c) => toLowerCase.call(c)).join(""); }; }`;
  const prelude = code.slice(0, code.indexOf("__wattle.traceErrors"));
  const text = "ΟΔΟΣ Σ ΣΑΣ. ΑΣΣ ΑΣ'Α Α\u0301Σ\u0301 1Σ 𐐀Σ ʰΣ";
  for (const method of ["toLowerCase", "toLocaleLowerCase"])
    assert.equal(runInNewContext(`${engine} ${prelude}; text.${method}()`, { text }), text.toLowerCase());
});

test("only the regular expressions that the engine gets wrong become calls", async (context) => {
  const main = "export const all = (): RegExp[] => { return [/k/iu, /é/i, /(.)\\1/gi, /./v, /k/i, /é/u]; };\nconst unused = /s/iu;";
  const { code } = await bundle(context, { "src/main.ts": main });
  const own = code.slice(code.indexOf("__wattle.traceErrors"));
  assert.deepEqual(own.match(/(?<=new globalThis\.RegExp\().*"(?=\))/g), ['"k", "iu"', '"é", "i"', '"(.)\\\\1", "gi"', '".", "v"']);
  assert.match(own, /\/k\/i,\s+\/é\/u/);
});

test("a literal with a property escape keeps its source", async (context) => {
  const { code } = await bundle(context, { "src/main.ts": "globalThis.all = [/\\p{Lu}/u, /\\p{RGI_Emoji}/v];" });
  assert.ok(code.includes('new globalThis.RegExp("\\\\p{Lu}", "u")') && code.includes("/\\p{RGI_Emoji}/v"));
  assert.equal(runInNewContext(`${code}\n;[all[0], all[0].test("Ä"), all[0].test("ä")].join()`), "/\\p{Lu}/u,true,false");
});

test("the build warns where the author's code evaluates a text", async (context) => {
  const { warnings } = await bundle(context, {
    "src/main.ts": [
      'export { compile } from "library";',
      "export const a = (text) => new Function(text);",
      "export const b = (text) => (0, eval)(text);",
      "export const c = (text) => globalThis.eval(text);",
      "export const d = (redis) => redis instanceof Function || redis.eval();",
    ].join("\n"),
    "node_modules/library/index.js": "export const compile = (text) => new Function(text);",
  });
  assert.deepEqual(
    warnings.map((text) => text.split(": the build can't see")[0]),
    [2, 3, 4].map((line) => `warning: src/main.ts:${line}`),
  );
});

test("a locale method that the build has not seen throws instead of ignoring its arguments", async (context) => {
  const { code } = await bundle(context, { "src/main.ts": "export {};" });
  const prelude = code.slice(0, code.indexOf("__wattle.traceErrors"));
  assert.throws(() => runInNewContext(`${prelude}; new Date().toLocaleString("de")`), /the build found no use/);
  assert.throws(() => runInNewContext(`${prelude}; "I".toLocaleLowerCase("tr")`), /no rules/);
});

test("the build warns of what the author's code needs and the engine lacks", async (context) => {
  const { warnings } = await bundle(context, {
    "src/main.ts": [
      'import { open } from "library";',
      'import { spawn } from "jco:node/child-process@0.1.0";',
      'export const guarded = (Worker) => [typeof window === "object" && window.name, new Worker(), open(), spawn.document];',
      "export const unguarded = () => [new WebSocket('/'), new Intl.Segmenter()];",
    ].join("\n"),
    "node_modules/library/index.js": "export const open = () => new XMLHttpRequest();",
  });
  assert.deepEqual(
    warnings.map((text) => text.split(/ does not exist|\. A node/)[0]),
    [
      "warning: src/main.ts:4: WebSocket",
      "warning: src/main.ts:4: Intl.Segmenter",
      "warning: a module of Node.js needs the interface jco:node/child-process@0.1.0",
    ],
  );
});
