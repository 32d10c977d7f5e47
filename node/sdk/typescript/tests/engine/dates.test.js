// The engine's formatting of dates, compared with that of Node.js.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import { formatter } from "../../engine/dates/format.js";
import { record } from "../../engine/dates/record.js";
import { OPTIONS } from "../../engine/dates/tables.js";
import { indexZones, trim } from "../../engine/dates/zones.js";
import { choose } from "../../engine/runtime/locales.js";

const zones = indexZones(trim(createRequire(import.meta.url)("moment-timezone/data/packed/latest.json")));
const NAMES = ["UTC", "Europe/Berlin", "America/New_York", "Australia/Sydney", "Asia/Tokyo", "America/St_Johns"];
const tablesOf = (locale) =>
  JSON.parse(
    JSON.stringify(
      record(
        locale,
        [...NAMES, "Europe/Istanbul"].map((name) => zones.get(name.toLowerCase())),
      ),
    ),
  );
const create = (tables, options) => formatter(tables, zones, options, ["date", "time"], ["date"]);
const english = tablesOf("en-US");

let seed = 1;
const below = (limit) => (seed = (seed * 48_271) % 0x7fffffff) % limit;

function randomOptions() {
  const hasStyles = below(6) === 0;
  const chosen = OPTIONS.filter(([name]) => (name.endsWith("Style") === hasStyles || name === "hourCycle") && below(2) === 0);
  const options = Object.fromEntries(chosen.map(([name, values]) => [name, values[below(values.length)]]));
  // These are the combinations that are refused.
  if (!options.year || options.weekday) delete options.era;
  if (!options.year && !options.month && !options.day && (options.fractionalSecondDigits || !options.hour)) delete options.weekday;
  if (!options.second) delete options.fractionalSecondDigits;
  return { ...options, timeZone: NAMES[below(NAMES.length)], hour12: [true, false][below(8)] };
}

for (const locale of ["en-US", "de-DE", "de-CH", "ar-EG"]) {
  test(`random options give the same text in ${locale}`, () => {
    const tables = locale === "en-US" ? english : tablesOf(locale);
    for (let round = 0; round < 500; round++) {
      const [options, time] = [randomOptions(), Date.UTC(2012, 0) + below(2e9) * 199];
      assert.equal(
        create(tables, options).format(time),
        new Intl.DateTimeFormat(locale, options).format(time),
        JSON.stringify([options, time]),
      );
    }
  });
}

test("a clock changes at the same millisecond, also long ago and far ahead", () => {
  const options = {
    era: "short",
    year: "numeric",
    month: "2-digit",
    day: "2-digit",
    hour: "2-digit",
    minute: "2-digit",
    second: "2-digit",
    timeZone: "europe/berlin",
  };
  const [own, reference] = [create(english, options), new Intl.DateTimeFormat("en-US", options)];
  assert.deepEqual(own.resolvedOptions(), { ...reference.resolvedOptions() });
  for (const change of ["2026-10-25T01:00Z", "1893-03-31T23:06:32Z", "2100-03-28T01:00Z", "-000043-03-15T00:00Z"].map(Date.parse)) {
    for (const time of [change - 1, change]) assert.equal(own.format(time), reference.format(time));
  }
});

test("what the tables lack is an error", () => {
  const lacking = [
    { timeZone: "Mars/Olympus" },
    { calendar: "hebrew" },
    { numberingSystem: "arab" },
    { dayPeriod: "long" },
    { timeZoneName: "longGeneric" },
    { month: "x" },
  ];
  for (const options of [...lacking, { era: "long", day: "numeric" }, { era: "long", year: "numeric", weekday: "long" }])
    assert.throws(() => create(english, options), RangeError);
  assert.throws(() => create(english, { dateStyle: "long", hour: "numeric" }), TypeError);
  // The zone had the same offset then, under another name.
  assert.throws(() => create(english, { timeZone: "Europe/Istanbul", timeZoneName: "long" }).format(Date.UTC(2010, 6)), /no long name/);
  assert.throws(() => create(english, { timeZone: "Europe/Berlin" }).format(Date.UTC(2101, 6)), RangeError);
  assert.throws(() => create(english, {}).format(NaN), RangeError);
});

test("a locale without data is replaced only by the caller's own fallback", () => {
  const supported = ["en-US", "de"];
  assert.deepEqual(
    [undefined, "DE-u-nu-latn", ["fr", "de"], "default", ["default", "de"]].map((locales) => choose(locales, supported)),
    [
      ["en-US", ""],
      ["de", "-u-nu-latn"],
      ["de", ""],
      ["en-US", ""],
      ["de", ""],
    ],
  );
  assert.throws(() => choose("de-AT", supported), /package\.json/);
});
