# shellcheck shell=bash
# The one build that all tiers of tests share. Each tier compiles the targets that it runs, and reuses the rest.

target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
mkdir -p "$target"

# aws-lc then seeds its generator from the kernel. Collecting CPU jitter takes 80 ms in each of the thousands of processes that tests start.
export AWS_LC_SYS_NO_JITTER_ENTROPY=1

# Property tests try the same cases in every run. Set another seed to try others.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}

# Many tests wait for a socket or a timer, and leave their core to others.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((4 * $(nproc)))}

# build_tests TARGET_OPTION...: always of the whole workspace and with a test or an example, since cargo would otherwise choose other
# features and compile the dependencies again.
build_tests() {
  scripts/prerequisites.sh && scripts/ui.sh --beside cargo build --profile test --workspace --locked "$@"
}
