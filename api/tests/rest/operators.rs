//! Random sequences of what operators do.

mod settings;
