//! The real kubectl against the real router. Needs kubectl 1.38 or newer in `PATH`, or named by `KUBECTL`; without one
//! these tests fail, because nothing else shows that kubectl works unchanged.

mod access;
mod everyday;
mod harness;
mod manifests;
mod server_side;
mod sessions;
mod views;
