//! Tables and hashes, through the public interface.

mod disruption;
mod flatten;
mod golden;
mod oracle;
mod properties;
