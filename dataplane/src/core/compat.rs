//! Module names of earlier releases.

#[doc(hidden)]
#[deprecated(note = "use `core::retry_buffer`")]
pub mod unanswered {
    pub use crate::core::retry_buffer::*;
}

#[doc(hidden)]
#[deprecated(note = "use `core::gso_batch`")]
pub mod train {
    pub use crate::core::gso_batch::*;
}

#[doc(hidden)]
#[deprecated(note = "use `core::failure_patterns`")]
pub mod symptoms {
    pub use crate::core::failure_patterns::*;
}

#[doc(hidden)]
#[deprecated(note = "use `core::close_reason`")]
pub mod reason {
    pub use crate::core::close_reason::*;
}

#[doc(hidden)]
#[deprecated(note = "use `core::proxy_protocol`")]
pub mod proxy {
    pub use crate::core::proxy_protocol::*;
}

#[doc(hidden)]
#[deprecated(note = "use `core::desired_pins`")]
pub mod needs {
    pub use crate::core::desired_pins::*;
}

#[doc(hidden)]
#[deprecated(note = "use `core::client_hello`")]
pub mod hello {
    pub use crate::core::client_hello::*;
}

#[doc(hidden)]
#[deprecated(note = "use `core::splicing`")]
pub mod bulk {
    pub use crate::core::splicing::*;
}

#[doc(hidden)]
#[deprecated(note = "use `core::client_limits`")]
pub mod bookings {
    pub use crate::core::client_limits::*;
}
