#!/bin/sh
# Tests the built component on a node. `wattle test` starts one, and sets WATTLE_TEST_URL.
set -eu
[ -n "${WATTLE_TEST_URL-}" ] || { echo "skipped: run \`wattle test\`"; exit; }

wattle message publish notes.tea "is ready" --durable
for _ in $(seq 100); do
  wattle logs {{name}}/handler | grep "tea: is ready" && exit
  sleep 0.1
done
echo "the message was not logged"
exit 1
