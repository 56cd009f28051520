//! Changes of entries and passwords.

use super::{Connection, Error};
use crate::gate;
use ldap3::Mod;
use ldap3::exop::PasswordModify;
use std::collections::HashSet;

/// Results that mean that a server does not support the operation for passwords, or not on this connection: protocol
/// error, confidentiality required, unwilling.
const NO_PASSWORD_OPERATION: [u32; 3] = [2, 13, 53];

/// A change of one entry. Has no `Debug`, because it may contain a password.
#[derive(Clone, PartialEq, Eq)]
pub enum Change {
    /// Creates an entry.
    Add {
        /// Its name.
        dn: String,
        /// Its attributes, each with at least one value.
        attributes: Vec<Attribute>,
    },
    /// Changes the attributes of an entry.
    Modify {
        /// Its name.
        dn: String,
        /// The changes, in their order.
        edits: Vec<(Edit, Attribute)>,
    },
    /// Removes an entry.
    Delete {
        /// Its name.
        dn: String,
    },
    /// Renames or moves an entry.
    Rename {
        /// Its name.
        dn: String,
        /// The first part of its new name.
        first: String,
        /// Whether the attribute with the old name is removed.
        forget_old: bool,
        /// The name of its new parent, if it is moved.
        parent: Option<String>,
    },
}

/// An attribute with its values.
#[derive(Clone, PartialEq, Eq)]
pub struct Attribute {
    /// The name.
    pub name: String,
    /// The values.
    pub values: Vec<Vec<u8>>,
}

/// How an attribute is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Adds values.
    Add,
    /// Removes values, or the attribute if there are none.
    Delete,
    /// Replaces all values.
    Replace,
}

impl Attribute {
    fn values(&self) -> HashSet<&[u8]> {
        self.values.iter().map(Vec::as_slice).collect()
    }
}

impl Change {
    /// The name of the entry.
    #[must_use]
    pub fn dn(&self) -> &str {
        match self {
            Self::Add { dn, .. }
            | Self::Modify { dn, .. }
            | Self::Delete { dn }
            | Self::Rename { dn, .. } => dn,
        }
    }
}

/// How a directory stores passwords.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Passwords {
    /// In `userPassword`. The directory hashes them, if it supports the operation for passwords.
    #[default]
    Standard,
    /// In Active Directory's `unicodePwd`, which requires TLS.
    ActiveDirectory,
    /// In `racfPassword`.
    Racf,
    /// In `racfPassPhrase`.
    RacfPhrase,
}

impl Connection {
    /// Changes an entry.
    pub async fn change(&mut self, change: &Change) -> Result<(), Error> {
        gate::pass().await;
        self.ldap.with_timeout(self.timeout);
        let done = match change {
            Change::Add { dn, attributes } => {
                let attributes = attributes.iter().map(|own| (own.name.as_bytes(), own.values()));
                self.ldap.add(dn, attributes.collect()).await
            }
            Change::Modify { dn, edits } => {
                let edits = edits.iter().map(|(edit, attribute)| {
                    let (name, values) = (attribute.name.as_bytes(), attribute.values());
                    match edit {
                        Edit::Add => Mod::Add(name, values),
                        Edit::Delete => Mod::Delete(name, values),
                        Edit::Replace => Mod::Replace(name, values),
                    }
                });
                self.ldap.modify(dn, edits.collect()).await
            }
            Change::Delete { dn } => self.ldap.delete(dn).await,
            Change::Rename { dn, first, forget_old, parent } => {
                let parent = parent.as_deref();
                self.ldap.modifydn(dn, first, *forget_old, parent).await
            }
        };
        accepted(done?.rc)
    }

    /// Sets the password of an entry.
    pub async fn set_password(
        &mut self,
        dn: &str,
        password: &str,
        kind: Passwords,
    ) -> Result<(), Error> {
        if kind == Passwords::Standard {
            gate::pass().await;
            self.ldap.with_timeout(self.timeout);
            let operation =
                PasswordModify { user_id: Some(dn), old_pass: None, new_pass: Some(password) };
            let code = self.ldap.extended(operation).await?.1.rc;
            if !NO_PASSWORD_OPERATION.contains(&code) {
                return accepted(code);
            }
        }
        let replace = |name: &str, value: Vec<u8>| {
            let (name, values) = (name.to_owned(), vec![value]);
            (Edit::Replace, Attribute { name, values })
        };
        let plain = password.as_bytes().to_vec();
        let edits = match kind {
            Passwords::Standard => vec![replace("userPassword", plain)],
            Passwords::ActiveDirectory => vec![replace("unicodePwd", unicode_password(password))],
            Passwords::Racf => vec![
                replace("racfPassword", plain),
                replace("racfAttributes", b"noexpired".to_vec()),
            ],
            Passwords::RacfPhrase => vec![
                replace("racfPassPhrase", plain),
                replace("racfAttributes", b"noexpired".to_vec()),
            ],
        };
        let dn = dn.to_owned();
        self.change(&Change::Modify { dn, edits }).await
    }
}

fn accepted(code: u32) -> Result<(), Error> {
    match code {
        0 => Ok(()),
        code => Err(Error::Refused(code)),
    }
}

/// The form of Active Directory: between quotes, in UTF-16.
fn unicode_password(password: &str) -> Vec<u8> {
    let quoted = format!("\"{password}\"");
    quoted.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::unicode_password;

    #[test]
    fn active_directory_gets_quoted_utf16() {
        assert_eq!(unicode_password("aé"), b"\"\0a\0\xe9\0\"\0");
    }
}
