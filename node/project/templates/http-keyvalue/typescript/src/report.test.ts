import assert from "node:assert/strict";
import { test } from "node:test";
import { report } from "./report.ts";

test("reports first and later visits", () => {
  assert.equal(report("/", 1), "This is the first visit to /.\n");
  assert.equal(report("/tea", 2), "/tea was visited 2 times.\n");
});
