import assert from "node:assert/strict";
import { test } from "node:test";
import { note } from "../build/note.js";

test("formats subject and body", () => {
  assert.equal(note("notes.tea", new TextEncoder().encode(" is ready\n").buffer), "tea: is ready");
  assert.equal(note("notes.tea", Uint8Array.of(0xff).buffer), null);
});
