import assert from "node:assert/strict";
import { test } from "node:test";
import { report } from "../build/report.js";

test("reports first and later visits", () => {
  assert.equal(report("/", 1n), "This is the first visit to /.\n");
  assert.equal(report("/tea", 2n), "/tea was visited 2 times.\n");
});
