//! The BPF program, run on packet fixtures.
