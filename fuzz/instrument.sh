#!/bin/sh
# A rustc wrapper that adds libFuzzer's coverage instrumentation to Holdfast's own crates. It needs no nightly Rust.
case "$CARGO_PKG_NAME:$CARGO_CRATE_NAME" in
*:build_script_build) exec "$@" ;;
holdfast-*)
  exec "$@" -C passes=sancov-module \
    -C llvm-args=-sanitizer-coverage-level=4 \
    -C llvm-args=-sanitizer-coverage-inline-8bit-counters \
    -C llvm-args=-sanitizer-coverage-pc-table \
    -C llvm-args=-sanitizer-coverage-trace-compares
  ;;
*) exec "$@" ;;
esac
