#!/usr/bin/env bash
# Compiles dataplane/forwarding/bpf/forward.c into the committed object dataplane/forwarding/bpf/forward.o. With --check it only compares.
# Then it reports the call depth and stack use, and fails above the limits of the oldest supported verifier.
# The object depends on the compiler, so its major version is pinned: apt-get install clang-19 llvm-19.
set -euo pipefail
cd "$(dirname "$0")/../dataplane/forwarding/bpf"

built=$(mktemp)
trap 'rm -f "$built"' EXIT
# Without CAP_PERFMON, older verifiers refuse a 32-bit store to a stack slot that has held a pointer, so slots are not shared.
clang-19 --target=bpfel -mcpu=v3 -std=gnu23 -O2 -g -fno-strict-aliasing -nostdinc -Wall -Wextra -Werror \
  -mllvm -no-stack-slot-sharing -fdebug-compilation-dir=. -c forward.c -o "$built"
# BTF stays: it describes the maps and the global functions.
llvm-strip-19 --strip-debug --remove-section=.comment --remove-section=.llvm_addrsig "$built"
if [[ ${1:-} != --check ]]; then
  cat "$built" >forward.o
elif ! cmp --quiet "$built" forward.o; then
  echo "dataplane/forwarding/bpf/forward.o is not what its source compiles to; run scripts/bpf.sh" >&2
  exit 1
fi
../../../scripts/bpf_limits.py forward.o
