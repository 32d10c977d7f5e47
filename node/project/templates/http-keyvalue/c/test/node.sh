#!/bin/sh
# Tests the built component on a node. `wattle test` starts one, and sets WATTLE_TEST_URL.
set -eu
[ -n "${WATTLE_TEST_URL-}" ] || { echo "skipped: run \`wattle test\`"; exit; }

route="/"
visit() { curl -fsS "$WATTLE_TEST_URL${route}tea"; }
visit
visit | grep "/tea was visited"
