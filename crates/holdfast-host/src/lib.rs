//! Code that crosses the boundary of a mount on behalf of engines and auth methods.
//!
//! Unlike them, it has the whole transaction, so it must check the rights of the caller or the mount itself.

mod mount_host;

pub use mount_host::of_mount;
