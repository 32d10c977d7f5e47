import assert from "node:assert/strict";
import { test } from "node:test";
import { greeting } from "./greeting.ts";

test("greets by name", () => {
  assert.equal(greeting(" Ada \n"), "Hello, Ada!\n");
  assert.equal(greeting(""), "Hello, world!\n");
});
