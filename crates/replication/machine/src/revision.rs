//! The revision of the records that nearly every request reads and hardly any writes: mounts, policies and namespaces.
//!
//! From format 5 on, the machine writes an empty row whenever one of them changes. Two views in which that row has the
//! same index have the same such records. So a node can keep what it has derived from them, and a transaction can assert
//! this one row instead of each of them.

use crate::row::Space;
use holdfast_types::Class;

/// The key of the row. Transactions can assert it, but not write it.
pub const REVISION: &[u8] = b"\x05revision";

const _: () = assert!(REVISION[0] == Space::Machine as u8);

/// Whether writing this key changes the revision. That is part of the format.
#[must_use]
pub fn is_revised(key: &[u8]) -> bool {
    let Some(&[space, .., high, low]) = key.first_chunk::<19>() else {
        return false;
    };
    let class = Class::from_number(u16::from_be_bytes([high, low]));
    space == Space::Record as u8
        && matches!(class, Some(Class::Mount | Class::Policy | Class::Namespace))
}
