// Bundles small projects as jco does, without making components of them.

import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { rolldown } from "rolldown";
import { configure } from "../../engine/bundler/config.js";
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
