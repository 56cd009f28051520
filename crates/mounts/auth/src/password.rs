//! Password hashes: Argon2id for new ones; bcrypt only where an operator gives a hash from elsewhere.

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use holdfast_contract::{BoxFuture, Lookup, LookupError, Work};
use zeroize::Zeroizing;

/// Maximum size of a userpass or LDAP password in bytes.
pub(crate) const PASSWORD_BYTES_MAX: usize = 1024;
/// A hash that no user has. Logins of unknown users are checked against it, so that they take as long as others.
const NOBODY: &str = "$argon2id$v=19$m=19456,t=2,p=1$dW5rbm93biB1c2VyIHNhbHQ$7pE5/bvMvh8iJHwI+OUAjpw0GiiEmnOXH6NqksKlBwA";

/// Hashes a password.
#[derive(Clone, PartialEq)]
pub(crate) struct Hash(pub(crate) Zeroizing<String>);

impl Lookup for Hash {
    type Answer = String;
    const WORK: Work = Work::Cpu;

    fn run(&self) -> BoxFuture<'_, Result<String, LookupError>> {
        let hashed = Argon2::default().hash_password(self.0.as_bytes());
        let text = hashed
            .map(|hash: PasswordHash| hash.to_string())
            .map_err(|_| LookupError::Failed("the password cannot be hashed".to_owned()));
        Box::pin(async { text })
    }
}

/// Compares a password with a hash; `None` is an unknown user and never matches.
#[derive(Clone, PartialEq)]
pub(crate) struct Verify {
    pub(crate) password: Zeroizing<String>,
    pub(crate) hash: Option<String>,
}

impl Lookup for Verify {
    type Answer = bool;
    const WORK: Work = Work::Cpu;

    fn run(&self) -> BoxFuture<'_, Result<bool, LookupError>> {
        Box::pin(async {
            let hash = self.hash.as_deref().unwrap_or(NOBODY);
            let matches = if is_bcrypt(hash) {
                bcrypt::verify(self.password.as_bytes(), hash).unwrap_or(false)
            } else {
                PasswordHash::new(hash).is_ok_and(|hash| {
                    Argon2::default().verify_password(self.password.as_bytes(), &hash).is_ok()
                })
            };
            Ok(matches && self.hash.is_some())
        })
    }
}

/// Whether a text is a bcrypt hash whose cost this node accepts: each login pays it.
fn is_bcrypt(text: &str) -> bool {
    bcrypt_fault(text).is_none()
}

/// Why a text is no such hash, in the words that Vault's clients match.
pub(crate) fn bcrypt_fault(text: &str) -> Option<&'static str> {
    if text.len() != 60 {
        return Some("password hash has incorrect length");
    }
    let prefixes = ["$2a$", "$2b$", "$2y$"];
    let Some(rest) = prefixes.iter().find_map(|prefix| text.strip_prefix(prefix)) else {
        return Some("password hash has incorrect prefix");
    };
    let cost = rest.get(..2).and_then(|cost| cost.parse::<u8>().ok());
    let is_accepted = cost.is_some_and(|cost| (4..=12).contains(&cost));
    (!is_accepted).then_some("password hash cost is out of range")
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on;

    fn verify(password: &str, hash: Option<&str>) -> bool {
        let question =
            Verify { password: Zeroizing::new(password.to_owned()), hash: hash.map(str::to_owned) };
        block_on(question.run()).unwrap()
    }

    #[test]
    fn hashes_verify_only_their_password() {
        let hash = block_on(Hash(Zeroizing::new("correct".to_owned())).run()).unwrap();
        assert!(hash.starts_with("$argon2id$"));
        assert!(verify("correct", Some(&hash)) && !verify("wrong", Some(&hash)));
    }

    #[test]
    fn unknown_users_never_match() {
        assert!(!verify("no user has this hash", None));
        assert!(verify("no user has this hash", Some(NOBODY)), "it is a valid hash");
    }

    #[test]
    fn bcrypt_hashes_are_accepted_within_limits() {
        let hash = bcrypt::hash("correct", 4).unwrap();
        assert!(is_bcrypt(&hash) && verify("correct", Some(&hash)) && !verify("x", Some(&hash)));
        assert!(!is_bcrypt(&hash.replace("$04$", "$13$")) && !is_bcrypt("$2b$04$short"));
    }
}
