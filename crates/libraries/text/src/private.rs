//! Who may have access to a file with a key or a credential.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;

const ROOT: u32 = 0;

/// Whether only the owner has access to a file, or root owns it and lets one group read it.
///
/// The latter gives a service a key that it cannot change. Kubernetes mounts Secrets in this way for
/// pods with `fsGroup`.
#[must_use]
pub fn is_private(file: &Metadata) -> bool {
    allows(file.mode(), file.uid(), file.gid())
}

const fn allows(mode: u32, owner: u32, group: u32) -> bool {
    let is_granted_by_root = owner == ROOT && group != ROOT;
    let forbidden = if is_granted_by_root { 0o037 } else { 0o077 };
    mode & forbidden == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_can_let_a_group_read() {
        for (mode, owner, group, expected) in [
            (0o600, 1000, 1000, true),
            (0o440, ROOT, 10001, true),
            (0o640, ROOT, 10001, true),
            (0o640, 1000, 10001, false),
            (0o640, ROOT, ROOT, false),
            (0o660, ROOT, 10001, false),
            (0o644, ROOT, 10001, false),
        ] {
            let found = allows(mode, owner, group);
            assert_eq!(found, expected, "{mode:o} {owner}:{group}");
        }
    }
}
