//! Identifiers. Each has its own type, so that they cannot be confused.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use uuid::fmt::Hyphenated;
use uuid::{Builder, Uuid};

/// Number of a node in its cluster: at least 1, set in the configuration, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Why a text is not an identifier. Does not contain the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    /// Not 36 characters in hyphenated hexadecimal.
    #[error("an id must be 32 hexadecimal digits in groups of 8-4-4-4-12")]
    Malformed,
}

macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        ///
        /// Printed in hyphenated form, like a UUID.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub [u8; 16]);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&Uuid::from_bytes(self.0), f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({self})", stringify!($name))
            }
        }

        impl FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                let id = Hyphenated::from_str(text).map_err(|_| IdError::Malformed)?;
                Ok(Self(id.into_uuid().into_bytes()))
            }
        }
    };
}

uuid_id!(
    /// A cluster. Created at initialisation; part of every record's associated data.
    ClusterId
);
uuid_id!(
    /// A namespace. The root namespace is all zeros.
    NamespaceId
);
uuid_id!(
    /// A mount of a secrets engine or auth method. Does not change when the mount moves.
    MountId
);
uuid_id!(
    /// A data directory. Created when it is first opened, so that a wiped node can be distinguished from the node it
    /// was before.
    StoreId
);
uuid_id!(
    /// A transaction. The machine uses it to recognise a transaction that is proposed again.
    ///
    /// 8 bytes (big endian) are the log index of the view on which the transaction was evaluated; 8 bytes are random.
    TxnId
);

impl TxnId {
    /// The id of a transaction that was evaluated on the view at `view_index`.
    #[must_use]
    pub fn new(view_index: u64, random: [u8; 8]) -> Self {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&view_index.to_be_bytes());
        id[8..].copy_from_slice(&random);
        Self(id)
    }

    /// Log index of the view on which the transaction was evaluated.
    #[must_use]
    pub fn view_index(self) -> u64 {
        self.0[..8].iter().fold(0, |index, byte| (index << 8) | u64::from(*byte))
    }
}

impl NamespaceId {
    /// The root namespace, which always exists.
    pub const ROOT: Self = Self([0; 16]);
}

/// Any 16 bytes in the form of a UUID.
#[must_use]
pub fn hyphenated(bytes: [u8; 16]) -> String {
    Uuid::from_bytes(bytes).to_string()
}

/// A version 4 UUID. The caller provides the randomness, so that simulations can be repeated.
#[must_use]
pub fn uuid_v4(random: [u8; 16]) -> String {
    Builder::from_random_bytes(random).into_uuid().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_round_trips_as_hyphenated_text() {
        let id = MountId([0x01, 0x23, 0x45, 0x67, 0x89, 0xab, 0xcd, 0xef, 0, 1, 2, 3, 4, 5, 6, 7]);
        let text = id.to_string();
        assert_eq!(text, "01234567-89ab-cdef-0001-020304050607");
        assert_eq!(text.parse::<MountId>(), Ok(id));
    }

    #[test]
    fn malformed_ids_are_refused() {
        for bad in [
            "",
            "0123",
            "01234567-89ab-cdef-0001-02030405060g",
            "0123456789abcdef0001020304050607aaaa",
        ] {
            assert_eq!(bad.parse::<MountId>(), Err(IdError::Malformed));
        }
    }
}
