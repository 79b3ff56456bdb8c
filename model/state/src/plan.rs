//! Compiles a [`State`] into a [`Plan`].

use std::num::NonZeroUsize;

pub use guideway_compiler::compile::Means;
use guideway_compiler::compile::{compile_sized, table_size};
use guideway_maglev::TableSize;
use guideway_plan::plan::Plan;
use guideway_resources::sealing::Sealer;

use crate::state::State;

/// Compiles the plan of `state` on this thread; see `compile_on`.
pub fn compile(state: &State, previous: Option<&Plan>) -> Plan {
    compile_on(state, previous, NonZeroUsize::MIN)
}

/// Compiles the plan of `state` on at most `threads` threads. Unchanged parts and tables of `previous` are reused, so
/// the cost is proportional to the change. The result does not otherwise depend on `previous`, and never on `threads`.
pub(crate) fn compile_on(state: &State, previous: Option<&Plan>, threads: NonZeroUsize) -> Plan {
    let means = Means {
        threads,
        ..Means::ALONE
    };
    compile_sized(state, previous, (means, None), TableSize::DEFAULT)
}

/// As [`compile`], with tables of another size than [`TableSize::DEFAULT`]: all nodes must use the same.
pub fn compile_with(state: &State, previous: Option<&Plan>, size: TableSize) -> Plan {
    compile_sized(state, previous, (Means::ALONE, None), size)
}

/// As [`compile`], with tables of the size that `previous` has.
pub(crate) fn compile_after(state: &State, previous: &Plan) -> Plan {
    compile_with(state, Some(previous), table_size(previous))
}

/// Like `compile_on`, but decrypts Secrets, so the plan can serve traffic. The other functions leave certificates and
/// CAs from encrypted Secrets empty, unless `previous` has them. A certificate that fails to decrypt is omitted, and
/// traffic that needs it is not served.
pub fn compile_opened(state: &State, previous: Option<&Plan>, means: Means<'_>, sealer: &dyn Sealer) -> Plan {
    compile_sized(state, previous, (means, Some(sealer)), TableSize::DEFAULT)
}

#[cfg(test)]
pub(crate) mod tests;
