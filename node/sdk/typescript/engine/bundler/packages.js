// Installs the packages of the prelude. They stay out of the project's `package.json`, whose versions may differ.

import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";

/** @type {Record<string, string>} */
const VERSIONS = readJson(new URL("../package.json", import.meta.url)).optionalDependencies;

/** Maximum time for installing one package, in milliseconds. */
const TIMEOUT = 600_000;

/**
 * The folder whose `node_modules` has the right version of a package: one of the project, or else one in its cache.
 * @param {string} project
 * @param {string} name
 */
export function locate(project, name) {
  const holders = [];
  for (let folder = project; folder !== dirname(folder); folder = dirname(folder)) {
    if (existsSync(join(folder, "node_modules"))) holders.push(folder);
  }
  const wanted = `${name}@${VERSIONS[name]}`;
  const cache = join(holders[0] ?? project, "node_modules/.cache/wattle", wanted.replace("/", "-"));
  const found = [...holders, cache].find((folder) => {
    const manifest = join(folder, "node_modules", name, "package.json");
    return existsSync(manifest) && readJson(manifest).version === VERSIONS[name];
  });
  return found ?? install(wanted, cache);
}

export function readJson(/** @type {string | URL} */ path) {
  return JSON.parse(readFileSync(path, "utf8"));
}

/** The folder appears only when it is complete, so a build may be interrupted, or run beside another. */
function install(/** @type {string} */ wanted, /** @type {string} */ folder) {
  console.error(`installing ${wanted}, which this component's code needs`);
  mkdirSync(dirname(folder), { recursive: true });
  const draft = mkdtempSync(`${folder}-`);
  try {
    const flags = ["--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"];
    const { status } = spawnSync("npm", ["install", "--prefix", draft, ...flags, wanted], {
      stdio: ["ignore", "ignore", "inherit"],
      timeout: TIMEOUT,
    });
    if (status !== 0)
      throw new Error(`can't install ${wanted}: build once while online, or run "npm install --save-dev --save-exact ${wanted}"`);
    if (!existsSync(folder)) renameSync(draft, folder);
    return folder;
  } finally {
    rmSync(draft, { recursive: true, force: true });
  }
}
