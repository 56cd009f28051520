//! Serialization of typed records: a version byte, followed by the value in `postcard` format.
//!
//! Invariants: every version that was ever written is decoded. A value is written in the oldest version that holds it
//! whole, so nodes of the previous release read it unless it sets a field that they lack; `Txn::store` refuses such a
//! value until the cluster's format allows it.

mod members;

use holdfast_machine::FormatGate;
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

/// A value that can be stored in a record.
///
/// The serde representation is a storage format, and `postcard` is positional. The only allowed change is to append
/// members to the struct itself, not to a type inside it: list them in [`Stored::APPENDED`] and increase
/// [`Stored::VERSION`].
pub trait Stored: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The current version of the format.
    const VERSION: u8;

    /// What each of the latest versions appended, oldest first. The last entry belongs to [`Stored::VERSION`].
    const APPENDED: &'static [Appended] = &[];

    /// Decodes a value of any supported version; `None` if it is invalid. Missing members of [`Stored::APPENDED`] were
    /// added as zeros before, and `version` is then [`Stored::VERSION`].
    #[must_use]
    fn decode(version: u8, bytes: &[u8]) -> Option<Self> {
        (version == Self::VERSION).then(|| postcard::from_bytes(bytes).ok()).flatten()
    }

    /// Decodes the content of a record; `None` if it is invalid.
    #[must_use]
    fn from_record(bytes: &[u8]) -> Option<Self> {
        decode(bytes)
    }
}

/// The members that one version appended to a stored struct.
///
/// In older records each is unset: `false`, 0, `None`, empty, or an enum's first variant. `postcard` encodes all of
/// these as one zero byte, and a member's type must have such a value.
#[derive(Clone, Copy, Debug)]
pub struct Appended {
    /// They can be set once the cluster's format has this capability.
    pub format: FormatGate,
    /// Their names, in the order of the struct.
    pub members: &'static [&'static str],
}

/// The format that a value needs, and a member that is the reason.
pub(crate) struct Needs {
    pub(crate) format: FormatGate,
    pub(crate) field: &'static str,
}

/// Encodes a value in the oldest version that holds it.
pub(crate) fn encode<T: Stored>(value: &T) -> (Zeroizing<Vec<u8>>, Option<Needs>) {
    let start = vec![T::VERSION];
    let bytes = postcard::serialize_with_flavor(value, start)
        .expect("values are plain data that postcard can encode");
    let mut bytes = Zeroizing::new(bytes);
    for Appended { format, members } in T::APPENDED.iter().rev().copied() {
        if let Some(field) = members::first_set(value, members) {
            return (bytes, Some(Needs { format, field }));
        }
        let len = bytes.len() - members.len();
        bytes.truncate(len);
        bytes[0] -= 1;
    }
    (bytes, None)
}

/// Decodes a value.
pub(crate) fn decode<T: Stored>(bytes: &[u8]) -> Option<T> {
    let (&version, rest) = bytes.split_first()?;
    let behind = usize::from(T::VERSION.checked_sub(version)?);
    if behind == 0 || behind > T::APPENDED.len() {
        return T::decode(version, rest);
    }
    let missing = T::APPENDED.iter().rev().take(behind);
    let zeros = vec![0; missing.map(|appended| appended.members.len()).sum()];
    T::decode(T::VERSION, &Zeroizing::new([rest, &zeros].concat()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Role {
        name: String,
        local: bool,
        window: Option<(u8, u8)>,
        hosts: Vec<String>,
    }

    impl Stored for Role {
        const VERSION: u8 = 3;
        const APPENDED: &'static [Appended] = &[
            Appended { format: FormatGate::INERT_FIELDS, members: &["local", "window"] },
            Appended { format: FormatGate::RING_AND_REVISION, members: &["hosts"] },
        ];
    }

    fn stored(change: impl FnOnce(&mut Role)) -> (Vec<u8>, Option<(u32, &'static str)>) {
        let mut role = Role { name: "a".to_owned(), ..Role::default() };
        change(&mut role);
        let (bytes, needs) = encode(&role);
        assert_eq!(decode(&bytes), Some(role));
        let needs = needs.map(|needs| (needs.format.format(), needs.field));
        (bytes.to_vec(), needs)
    }

    #[test]
    fn value_is_written_in_the_oldest_version_that_holds_it() {
        assert_eq!(stored(|_| ()), (vec![1, 1, b'a'], None));
        assert_eq!(
            stored(|role| role.window = Some((0, 0))),
            (vec![2, 1, b'a', 0, 1, 0, 0], Some((3, "window")))
        );
        assert_eq!(
            stored(|role| role.hosts.push(String::new())),
            (vec![3, 1, b'a', 0, 0, 1, 0], Some((5, "hosts")))
        );
    }

    #[test]
    fn unknown_versions_do_not_decode() {
        assert_eq!(decode::<Role>(&[4, 1, b'a', 0, 0, 0, 0]), None);
        assert_eq!(decode::<Role>(&[0, 1, b'a', 0, 0, 0, 0]), None);
    }
}
