// Reads a folder of migrations in any layout that `wattle deploy` accepts.

import { readdirSync, readFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { WattleError } from "../error.js";

const JOURNAL = "meta/_journal.json";
const BREAKPOINT = "--> statement-breakpoint";
const MARKER = /^\s*--\s*(?:\+goose\s+|\+migrate\s+|migrate:)(up|down|statementend)(\s|$)/i;

/**
 * The database and the forward statements of each migration, in order.
 * @param {string} folder
 * @param {string} database The database of the files that are in no subfolder.
 * @returns {[string, string][]}
 */
export function scripts(folder, database) {
  const read = (/** @type {string} */ path) => readFileSync(join(folder, path), "utf8").replace(/^\uFEFF/, "");
  const paths = readdirSync(folder, { recursive: true, encoding: "utf8" }).filter((path) => !/(^|\/)\./.test(path));
  const files = paths.filter((path) => /(?<!\.down)\.sql$/i.test(path));

  const hasJournal = paths.includes(JOURNAL) && paths.some((path) => path.endsWith("_snapshot.json"));
  /** @type {{ tag: string }[] | undefined} */
  const journal = hasJournal ? JSON.parse(read(JOURNAL)).entries : undefined;
  const listed = journal?.map(({ tag }) => `${tag}.sql`) ?? ofTool(files);
  if (listed) return listed.map((path) => [database, forward(withoutBreakpoints(read(path)))]);

  const folders = new Set(paths.map((path) => dirname(path).toLowerCase()));
  /** @type {Map<string, string[]>} */
  const databases = new Map();
  for (const path of files) {
    let parent = dirname(path);
    const hasDirections = ["up", "down"].every((name) => folders.has(join(parent, "..", name).toLowerCase()));
    const direction = hasDirections && basename(parent).toLowerCase();
    if (direction === "down") continue;
    if (direction === "up") parent = dirname(parent);
    const name = parent === "." ? database : basename(parent);
    databases.set(name, [...(databases.get(name) ?? []), path]);
  }
  return [...databases].flatMap(([name, own]) =>
    ordered(own, number).map((path) => /** @type {[string, string]} */ ([name, forward(read(path))])),
  );
}

/**
 * The migrations of Prisma, Drizzle 1, Diesel or Flyway; undefined for numbered files.
 * @param {string[]} files
 */
function ofTool(files) {
  const prisma = files.filter((path) => /^[^/]+\/migration\.sql$/.test(path));
  if (prisma.length > 0) return ordered(prisma, dirname);
  const diesel = files.filter((path) => /^[^/]+\/up\.sql$/.test(path));
  if (diesel.length > 0) return ordered(diesel, (path) => dirname(path).replace(/_.*|-/g, ""));
  const flyway = files.filter((path) => !/^U\d/.test(basename(path)));
  return flyway.some(flywayVersion) ? ordered(flyway, flywayVersion) : undefined;
}

/** @param {string} path */
function number(path) {
  return /^\d+/.exec(basename(path))?.[0].padStart(20, "0");
}

/** @param {string} path */
function flywayVersion(path) {
  return /^[VB](\d+([._]\d+)*)(__.*)?\.\w+$/.exec(basename(path))?.[1].split(/[._]/).map(number).join(".");
}

/**
 * @param {string[]} files
 * @param {(path: string) => string | undefined} versionOf Versions are compared as text.
 */
function ordered(files, versionOf) {
  /** @type {Map<string, string>} */
  const versions = new Map();
  for (const path of files) {
    const version = versionOf(path);
    if (version === undefined || versions.has(version)) {
      throw new WattleError("invalid", `the name of the migration ${path} must start with a unique number`);
    }
    versions.set(version, path);
  }
  return [...versions].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, path]) => path);
}

/**
 * Also keeps foreign keys off until the last of Drizzle's table rebuilds.
 * @param {string} text
 */
function withoutBreakpoints(text) {
  const last = Math.max(0, text.lastIndexOf("CREATE TABLE `__new_"));
  const earlier = text.slice(0, last).replaceAll(`PRAGMA foreign_keys=ON;${BREAKPOINT}`, "");
  return (earlier + text.slice(last)).replaceAll(BREAKPOINT, ";");
}

/** @param {string} text */
function forward(text) {
  const lines = [];
  let isUndo = false;
  for (const line of text.split(/\r\n?|\n/)) {
    const marker = MARKER.exec(line)?.[1].toLowerCase();
    if (marker && marker !== "statementend") isUndo = marker === "down";
    if (!isUndo) lines.push(marker ? ";" : line);
  }
  return lines.join("\n");
}
