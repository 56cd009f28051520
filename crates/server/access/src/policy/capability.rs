//! Capabilities that a policy grants on a path.

/// A capability. `Deny` overrides all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u16)]
pub enum Capability {
    /// Write a path that does not exist yet.
    Create = 1,
    /// Read.
    Read = 1 << 1,
    /// Write a path that exists.
    Update = 1 << 2,
    /// Delete.
    Delete = 1 << 3,
    /// List one directory.
    List = 1 << 4,
    /// List a directory and everything below it.
    Scan = 1 << 5,
    /// Change a part of the data.
    Patch = 1 << 6,
    /// Required by some routes in addition to the capability for the operation.
    Sudo = 1 << 7,
    /// Denies everything, whatever other rules with the same pattern grant.
    Deny = 1 << 8,
    /// Get events about a secret, see `sys/events/subscribe`.
    Subscribe = 1 << 9,
    /// Recover data from a snapshot. Accepted for compatibility; no route requires it yet.
    Recover = 1 << 10,
}

impl Capability {
    /// All capabilities, sorted by name.
    pub const ALL: [Self; 11] = [
        Self::Create,
        Self::Delete,
        Self::Deny,
        Self::List,
        Self::Patch,
        Self::Read,
        Self::Recover,
        Self::Scan,
        Self::Subscribe,
        Self::Sudo,
        Self::Update,
    ];

    /// The name used in policies.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Read => "read",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::List => "list",
            Self::Scan => "scan",
            Self::Patch => "patch",
            Self::Sudo => "sudo",
            Self::Deny => "deny",
            Self::Subscribe => "subscribe",
            Self::Recover => "recover",
        }
    }

    /// Finds a capability by its name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|capability| capability.as_str() == text)
    }
}

/// A set of capabilities.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CapabilitySet(u16);

impl CapabilitySet {
    /// Makes a set.
    #[must_use]
    pub fn of(capabilities: &[Capability]) -> Self {
        let mut set = Self::default();
        for capability in capabilities {
            set.insert(*capability);
        }
        set
    }

    /// Adds a capability.
    pub const fn insert(&mut self, capability: Capability) {
        self.0 |= capability as u16;
    }

    /// Whether the set contains a capability.
    #[must_use]
    pub const fn has(self, capability: Capability) -> bool {
        self.0 & capability as u16 != 0
    }

    /// The capabilities of both sets.
    #[must_use]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether the set grants nothing: it is empty or contains `deny`.
    #[must_use]
    pub const fn denies(self) -> bool {
        self.0 == 0 || self.has(Capability::Deny)
    }

    /// The names, sorted; only `deny` when the set grants nothing.
    #[must_use]
    pub fn names(self) -> Vec<&'static str> {
        if self.denies() {
            return vec![Capability::Deny.as_str()];
        }
        let held = Capability::ALL.into_iter().filter(|capability| self.has(*capability));
        held.map(Capability::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_are_distinct_and_sorted() {
        let names: Vec<_> = Capability::ALL.iter().map(|capability| capability.as_str()).collect();
        assert!(names.is_sorted());
        for capability in Capability::ALL {
            assert_eq!(Capability::parse(capability.as_str()), Some(capability));
            let alone = CapabilitySet::of(&[capability]);
            assert_eq!(Capability::ALL.iter().filter(|other| alone.has(**other)).count(), 1);
        }
        assert_eq!(Capability::parse("Read"), None);
    }

    #[test]
    fn deny_overrides_other_capabilities() {
        let mut set = CapabilitySet::default();
        assert_eq!(set.names(), ["deny"]);
        set = set.union(CapabilitySet::of(&[Capability::Read, Capability::Create]));
        assert_eq!(set.names(), ["create", "read"]);
        set.insert(Capability::Deny);
        assert_eq!(set.names(), ["deny"]);
        assert!(set.denies());
    }
}
