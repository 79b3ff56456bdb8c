//! Module names of earlier releases.

#[doc(hidden)]
#[deprecated(note = "use `rbac`")]
pub mod authority {
    pub use crate::rbac::*;
}

#[doc(hidden)]
#[deprecated(note = "use `user_event`")]
pub mod deed {
    pub use crate::user_event::*;
}

#[doc(hidden)]
#[deprecated(note = "use `admin_request`")]
pub mod errand {
    pub use crate::admin_request::*;
}
