//! Uses every public item of each release at its released path and with its released type.
//!
//! If this crate stops compiling, a change breaks programs that were written against a release. Keep the item, or re-export it at
//! its old path; never edit the generated files. `generate.py` writes that of a new release, without the lines that an
//! earlier file has.
#![forbid(unsafe_code)]

mod v0_1_0 {
    include!("v0_1_0.rs");
}

mod v0_2_0 {
    include!("v0_2_0.rs");
}

mod v0_3_0 {
    include!("v0_3_0.rs");
}

mod v0_4_0 {
    include!("v0_4_0.rs");
}
