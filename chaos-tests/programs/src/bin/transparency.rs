//! Compares mode Auto with the proxy and with NAT in network namespaces; `bench/run.sh auto` runs it. Needs root.
#![forbid(unsafe_code)]

fn main() {
    guideway_chaos_tests::lab::transparency::benchmark::run();
}
