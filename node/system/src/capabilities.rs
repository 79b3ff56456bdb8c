//! The process's Linux capabilities.

use std::io;

use rustix::thread::{capabilities, set_capabilities};

/// Makes the permitted capabilities effective, for this thread and those that it starts. The binary in the container image has
/// them as permitted file capabilities only, so that it also starts in a container that is given none.
pub fn raise_permitted() -> io::Result<()> {
    let mut sets = capabilities(None)?;
    // The systemd unit's filter refuses the call.
    if sets.effective != sets.permitted {
        sets.effective = sets.permitted;
        set_capabilities(None, sets)?;
    }
    Ok(())
}
