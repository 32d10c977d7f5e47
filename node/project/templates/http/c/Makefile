# `wattle component build` builds the component; this file is only for the tests.
test:
	mkdir -p build
	$(CC) -Wall -Wextra -o build/test test/greeting.c src/greeting.c
	build/test
	sh test/node.sh

.PHONY: test
