import assert from "node:assert/strict";
import { test } from "node:test";
import { note } from "./note.js";

test("formats subject and body", () => {
  assert.equal(note("notes.tea", new TextEncoder().encode(" is ready\n")), "tea: is ready");
  assert.throws(() => note("notes.tea", Uint8Array.of(0xff)), { message: "notes.tea: expected text" });
});
