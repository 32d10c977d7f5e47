import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";

// `wattle test` runs the built component on a node, sets this variable, and leads `wattle` commands there.
const gateway = process.env.WATTLE_TEST_URL;

test("logs a message on a node", { skip: !gateway && "run `wattle test`" }, async () => {
  execSync('wattle message publish notes.tea "is ready" --durable');
  for (let attempt = 0; attempt < 100; attempt++) {
    if (execSync("wattle logs {{name}}/handler").includes("tea: is ready")) return;
    await setTimeout(100);
  }
  assert.fail("the message was not logged");
});
