import assert from "node:assert/strict";
import { test } from "node:test";
import { greeting } from "./greeter.js";

test("greets by name", () => {
  assert.equal(greeting.greet(" Ada \n"), "Hello, Ada!");
  assert.equal(greeting.greet(""), "Hello, world!");
});
