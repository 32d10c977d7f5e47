// Chooses the parts of `Intl`, with the data of the locales that a bundle names.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { record } from "../dates/record.js";
import { ONLY_UTC, indexZones, trim } from "../dates/zones.js";
import { locate, readJson } from "./packages.js";

/** @import { Part } from "./prelude.js" */
/** @import { Uses } from "./survey.js" */

const DEFAULT_LOCALES = ["en-US", "en"];

/** A locale takes up to 300 kB of the bundle, and a longer list of tags is more likely data, such as a menu of languages. */
const MOST_GUESSES = 3;

/** The constructors from FormatJS, each with the other names that need it. One comes after those that it builds on. */
const SERVICES = {
  PluralRules: ["NumberFormat", "RelativeTimeFormat", "toLocaleString"],
  NumberFormat: ["RelativeTimeFormat", "toLocaleString"],
  ListFormat: [],
  RelativeTimeFormat: [],
};

/**
 * @param {string} project
 * @param {Uses} uses
 * @returns {Generator<Part>}
 */
export function* intl(project, uses) {
  const reads = (/** @type {string[]} */ ...names) => names.some((name) => uses.members.has(name));
  const services = Object.entries(SERVICES)
    .filter(([name, others]) => reads(name, ...others))
    .map(([name]) => name);
  // A library that tests for these, as Luxon does, would silently give other results without them.
  if (uses.mentions("Intl.Locale") || uses.mentions("Intl.getCanonicalLocales")) {
    yield ["@formatjs/intl-getcanonicallocales/polyfill-force.js"];
    yield ["@formatjs/intl-locale/polyfill-force.js"];
  } else if (services.length > 0) {
    yield ["./canonical.js"];
  }
  const hasDates = reads("DateTimeFormat", "toLocaleString", "toLocaleDateString", "toLocaleTimeString");
  if (services.length === 0 && !hasDates) return;
  const locales = chooseLocales(project, uses);
  if (services.length > 0) yield* formatJs(project, services, locales);

  if (!hasDates) return;
  const data =
    uses.mentions("timeZone") && join(locate(project, "moment-timezone"), "node_modules/moment-timezone/data/packed/latest.json");
  const packed = data ? trim(readJson(data)) : ONLY_UTC;
  const named = uses.mentions("timeZoneName") || uses.mentions("timeStyle") ? [...indexZones(packed).values()] : [];
  // Locales that mean the same, such as `de` and `de-DE`, share their tables.
  const groups = new Map(locales.map((tag) => [new Intl.Locale(tag).maximize().baseName, /** @type {string[]} */ ([])]));
  for (const tag of locales) groups.get(new Intl.Locale(tag).maximize().baseName)?.push(tag);
  yield ["./dates.js", [[...groups.values()].map((group) => [group, record(group[0], named)]), packed]];
}

/** @returns {Generator<Part>} */
function* formatJs(/** @type {string} */ project, /** @type {string[]} */ services, /** @type {string[]} */ locales) {
  /** @type {Record<string, Record<string, string | undefined>>} */
  const supported = {};
  for (const service of services) {
    const name = `@formatjs/intl-${service.toLowerCase()}`;
    const folder = join(locate(project, name), "node_modules", name, "locale-data");
    const fileOf = (/** @type {string} */ tag) => lineage(tag).find((file) => existsSync(join(folder, `${file}.js`)));
    const files = new Set(locales.flatMap((tag) => fileOf(tag) ?? []));
    supported[service] = Object.fromEntries([...locales.filter(fileOf), ...files].map((tag) => [tag, fileOf(tag)]));
    yield [`${name}/polyfill-force.js`];
    for (const file of files) yield [`${name}/locale-data/${file}.js`];
  }
  yield ["./formatjs.js", [supported]];
}

/** The locales whose data is included. It tells the author which they are. */
function chooseLocales(/** @type {string} */ project, /** @type {Uses} */ uses) {
  const namesOf = (/** @type {string[]} */ tags) => [...new Set(tags.filter(isKnown).map((tag) => new Intl.Locale(tag).baseName))];
  const locales = namesOf([...DEFAULT_LOCALES, ...configuredLocales(project), ...uses.locales]);
  const guesses = namesOf([...uses.tags]).filter((tag) => !locales.includes(tag));
  if (guesses.length <= MOST_GUESSES) {
    locales.push(...guesses);
  } else {
    const remedy = 'If it formats with one, add that to "wattle": { "locales": [...] } in package.json';
    console.error(`warning: the code names ${guesses.length} locales that are not included: ${guesses.sort().join(", ")}. ${remedy}`);
  }
  console.error(`note: the component includes the locales ${locales.join(", ")}`);
  return locales;
}

/** @returns {string[]} */
function configuredLocales(/** @type {string} */ project) {
  const locales = readJson(join(project, "package.json")).wattle?.locales ?? [];
  if (Array.isArray(locales) && locales.every(isKnown)) return locales;
  throw new Error(
    `"wattle.locales" in package.json must be a list of known locales, such as ["de-DE", "fr"], but is ${JSON.stringify(locales)}`,
  );
}

function isKnown(/** @type {string} */ tag) {
  try {
    return Intl.DateTimeFormat.supportedLocalesOf(tag).length > 0;
  } catch {
    return false;
  }
}

/** The names under which a locale's data may be, the most specific first. That of `de-DE` is `de`. */
function lineage(/** @type {string} */ tag) {
  const { language, script, region } = new Intl.Locale(tag).maximize();
  const hasScript = (/** @type {string} */ other) => new Intl.Locale(other).maximize().script === script;
  return [`${language}-${script}-${region}`, ...[`${language}-${region}`, language].filter(hasScript), `${language}-${script}`, language];
}
