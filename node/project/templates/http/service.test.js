import assert from "node:assert/strict";
import { test } from "node:test";

const ROUTE = "/";

// `wattle test` runs the built component on a node, and sets this variable.
const gateway = process.env.WATTLE_TEST_URL;

test("greets on a node", { skip: !gateway && "run `wattle test`" }, async () => {
  const response = await fetch(`${gateway}${ROUTE}`, { method: "POST", body: "Ada" });
  assert.equal(await response.text(), "Hello, Ada!\n");
});
