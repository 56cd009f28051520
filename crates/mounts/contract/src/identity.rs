//! The identity of a caller: who is behind a token.

use holdfast_barrier::AssertedOnUse;

/// A person or service that can log in by several auth methods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The id of the entity.
    pub id: String,
    /// The name of the entity.
    pub name: String,
    /// Metadata of the entity.
    pub metadata: Vec<(String, String)>,
    /// The names under which auth methods know the entity.
    pub aliases: Vec<Alias>,
    /// The groups that contain the entity, directly or through other groups.
    pub groups: Vec<Group>,
    /// Policies of the entity and its groups, sorted.
    pub policies: Vec<String>,
}

impl Identity {
    /// What people call the entity: its name, or a login name if that is a generated one. Only for display.
    #[must_use]
    pub fn shown_name(&self) -> &str {
        let login = self.aliases.iter().find_map(Alias::shown_name);
        match login.filter(|_| self.name.starts_with("entity_")).unwrap_or(&self.name) {
            // The display names of tokens that have no entity.
            "root" => "root (an entity)",
            "token" => "token (an entity)",
            name => name,
        }
    }
}

impl Alias {
    /// The alias of an AppRole is its role ID, which is half of a credential.
    fn shown_name(&self) -> Option<&str> {
        if !self.mount_accessor.starts_with("auth_approle_") {
            return Some(&self.name);
        }
        let role = self.metadata.unverified().iter().find(|(key, _)| key == "role_name");
        role.map(|(_, name)| name.as_str())
    }
}

/// The name under which an auth method knows an entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alias {
    /// The alias's id.
    pub id: String,
    /// The accessor of the auth method.
    pub mount_accessor: String,
    /// See [`crate::Login::alias`].
    pub name: String,
    /// Metadata from the last login. A write that uses it conflicts with a login that changes it.
    pub metadata: AssertedOnUse<Vec<(String, String)>>,
    /// Metadata from an operator.
    pub custom_metadata: Vec<(String, String)>,
}

/// A group of an entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The group's id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its metadata.
    pub metadata: Vec<(String, String)>,
}
