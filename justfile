# `just` lists these. Each is one line of cargo; nothing here is needed to build.

default:
    @just --list

# Formatting, lints, licences
check:
    cargo xtask check

# The checks of every change: guests, tests, licences, the demo
test *args:
    cargo xtask test -- {{args}}

# Fuzz everything that parses untrusted input
fuzz *args:
    cargo xtask fuzz {{args}}

# Benchmarks, with the release profile
bench *args:
    cargo xtask bench -- {{args}}

# The WebAssembly components in tests/guests and examples
guests:
    cargo xtask guests

# A mesh on this machine, with an application in it
demo:
    cargo run --package wattle-node --bin wattle -- demo

# The continuous integration checks
ci:
    bash .ci/run
