//! Code that crosses the boundary of a mount on behalf of engines and auth methods.
//!
//! Unlike them, it has the whole transaction, so it must check the rights of the caller or the mount itself.

mod kv_transfer;
mod managed_keys;
mod mount_host;
pub mod plugin_catalog;
pub mod plugin_mounts;
pub mod sync;

pub use kv_transfer::{KvRestore, KvTransfer};
pub use managed_keys::MANAGED_KEYS;
pub use mount_host::of_mount;

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_engines::KINDS;

    #[test]
    fn routes_and_fields_are_documented() {
        let engines = KINDS.iter().flat_map(|kind| kind.routes).copied().flatten();
        for route in engines.chain(MANAGED_KEYS) {
            assert!(route.summary.ends_with('.'), "{}", route.pattern);
            for field in route.fields {
                assert!(field.help.ends_with('.'), "{} {}", route.pattern, field.name);
            }
        }
    }
}
