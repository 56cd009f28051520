//! What `holdfast login` remembers beside its token, in `~/.holdfast-login`.
//!
//! It applies only together with that token, so no other token is sent to its address.

use crate::failure::{Failure, cannot};
use crate::new_file::{OutputFile, replace};
use crate::output::print_stderr;
use holdfast_client::Token;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

const FILE: &str = ".holdfast-login";

/// No `Debug`: it can have a token.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RememberedLogin {
    pub(crate) token_sha256: String,
    pub(crate) addresses: Vec<String>,
    /// An absolute path.
    pub(crate) ca_cert: Option<PathBuf>,
    pub(crate) tls_server_name: Option<String>,
    /// These are only for the next `login`.
    pub(crate) method: String,
    pub(crate) path: Option<String>,
    pub(crate) namespace: String,
    /// The arguments that are not secret, such as `username=ben`.
    pub(crate) arguments: Vec<String>,
    pub(crate) elevated: Option<ElevatedToken>,
}

/// The token of `holdfast elevate --wait`, which commands use in place of that of the login.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ElevatedToken {
    pub(crate) token: String,
    pub(crate) role: String,
    /// Seconds since the Unix epoch.
    pub(crate) expires_s: u64,
}

pub(crate) fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().map_or(0, |now| now.as_secs())
}

pub(crate) fn digest(token: &Token) -> String {
    hex::encode(Sha256::digest(token.expose()))
}

impl RememberedLogin {
    /// What was remembered with this token. A damaged file causes only a warning, because flags can replace it.
    pub(crate) fn load(home: &Path, token: &Token) -> Option<Self> {
        let path = home.join(FILE);
        let parsed = match holdfast_text::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return None,
            text => text.ok().and_then(|text| serde_json::from_str::<Self>(&text).ok()),
        };
        if parsed.is_none() {
            print_stderr(&format!(
                "warning: cannot read {}; log in again with --addr",
                path.display()
            ));
        }
        let mut login = parsed.filter(|login| login.token_sha256 == digest(token))?;
        login.elevated.take_if(|elevated| elevated.expires_s <= now_s());
        Some(login)
    }

    pub(crate) fn store(&self, home: &Path) -> Result<(), Failure> {
        let path = home.join(FILE);
        let text = serde_json::to_string_pretty(self).map_err(cannot("write", &path))?;
        replace(&path, &text).map_err(cannot("write", &path))
    }

    pub(crate) fn erase(home: &Path) -> Result<(), Failure> {
        let path = home.join(FILE);
        OutputFile::remove(&path).map_err(cannot("delete", &path))
    }

    /// Whether a command with these addresses, or with none, goes to the server of the login.
    pub(crate) fn is_for(&self, addresses: &[String]) -> bool {
        let is_own = |address: &String| {
            self.addresses
                .iter()
                .any(|own| own.trim_end_matches('/') == address.trim_end_matches('/'))
        };
        addresses.iter().all(is_own)
    }
}
