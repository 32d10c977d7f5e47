# `wattle component build` builds the component; this file is only for the tests.
test:
	sh test/node.sh

.PHONY: test
