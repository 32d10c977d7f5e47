import assert from "node:assert/strict";
import { test } from "node:test";

const ROUTE = "/";

// `wattle test` runs the built component on a node, and sets this variable.
const gateway = process.env.WATTLE_TEST_URL;

test("counts visits on a node", { skip: !gateway && "run `wattle test`" }, async () => {
  const visit = async () => (await fetch(`${gateway}${ROUTE}tea`)).text();
  await visit();
  assert.match(await visit(), /\/tea was visited \d+ times/);
});
