#!/bin/sh
# Tests the built component on a node. `wattle test` starts one, and sets WATTLE_TEST_URL.
set -eu
[ -n "${WATTLE_TEST_URL-}" ] || { echo "skipped: run \`wattle test\`"; exit; }

route="/"
response=$(curl -fsS -d Ada "$WATTLE_TEST_URL$route")
[ "$response" = "Hello, Ada!" ] || { echo "got: $response"; exit 1; }
