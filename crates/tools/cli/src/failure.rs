//! Errors of commands: what went wrong, what to do next, and the exit code.

use crate::cli::{EXIT_LOCAL, EXIT_REFUSED};
use crate::dialect::Dialect;
use crate::vault;
use holdfast_client::{BuildError, CallError, ServerRefusal};
use serde_json::Value as Json;
use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;

/// An error of a command. No `Debug`: the server's body may hold secrets.
pub struct Failure {
    pub(crate) code: u8,
    /// Message for the user. Empty if nothing should be printed.
    pub text: String,
    /// The server's response, for `--json`.
    pub(crate) body: Option<Json>,
    /// The HTTP status of the server's refusal.
    pub(crate) status: Option<u16>,
    /// Replaces `code` and `text` in Vault's dialect. `?` converts errors without knowing the dialect, so a failure has both
    /// forms until [`Self::in_dialect`] selects one.
    of_vault: Option<Box<VaultFailure>>,
}

/// How Vault's CLI reports a failure.
struct VaultFailure {
    code: u8,
    text: String,
}

impl Failure {
    /// An error that did not come from the server.
    pub fn local(text: impl Into<String>) -> Self {
        Self::new(EXIT_LOCAL, text)
    }

    pub(crate) fn new(code: u8, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), body: None, status: None, of_vault: None }
    }

    /// A local error with its causes; `attempted` says what failed.
    pub fn caused_by(attempted: &str, error: &dyn Error) -> Self {
        Self::local(format!("{attempted}: {}", chain(error)))
    }

    pub(crate) fn with_hint(self, hint: &str) -> Self {
        if hint.is_empty() {
            return self;
        }
        self.map_text(|text| format!("{text}\n{hint}"))
    }

    /// Changes the message in every dialect.
    pub(crate) fn map_text(mut self, change: impl Fn(&str) -> String) -> Self {
        self.text = change(&self.text);
        if let Some(of_vault) = &mut self.of_vault {
            of_vault.text = change(&of_vault.text);
        }
        self
    }

    /// Sets the exit code in every dialect.
    pub(crate) fn with_code(mut self, code: u8) -> Self {
        self.code = code;
        self.with_vault_code(code)
    }

    /// Sets the exit code only in Vault's dialect.
    pub(crate) fn with_vault_code(mut self, code: u8) -> Self {
        let of_vault = self.of_vault.take();
        let text = of_vault.map_or_else(|| self.text.clone(), |of_vault| of_vault.text);
        self.of_vault = Some(Box::new(VaultFailure { code, text }));
        self
    }

    pub(crate) fn with_body(self, body: Option<Json>) -> Self {
        Self { body, ..self }
    }

    /// Selects the code and the message of a dialect. Call this before printing either.
    pub(crate) fn in_dialect(mut self, dialect: Dialect) -> Self {
        if let Some(of_vault) = self.of_vault.take().filter(|_| dialect.is_vault()) {
            (self.code, self.text) = (of_vault.code, of_vault.text);
        }
        self
    }

    /// The message without hints.
    pub(crate) fn first_line(&self) -> String {
        self.text.lines().next().unwrap_or_default().to_owned()
    }
}

/// For `map_err`: reports the failure of an operation on a file as "cannot VERB PATH: causes".
pub(crate) fn cannot<E: Error>(verb: &str, path: &Path) -> impl Fn(E) -> Failure + Copy {
    move |error| Failure::caused_by(&format!("cannot {verb} {}", path.display()), &error)
}

/// An error and its causes, without repeated text.
fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let message = next.to_string();
        if !text.contains(&message) {
            let _infallible = write!(text, ": {message}");
        }
        cause = next.source();
    }
    text
}

/// For requests that may have been carried out.
const REPEATED: &str = "Check whether the change was made before you repeat the command.";

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let status = error.status();
        let failure = match error {
            CallError::Refused(refusal) => refused(*refusal),
            CallError::Unreachable { ref addresses, .. } => {
                let text = chain(&error);
                if text.contains("invalid HTTP version") {
                    let addresses = addresses.replace("http://", "https://");
                    Self::local(format!("this server speaks HTTPS: use {addresses}"))
                } else {
                    let hint = connection_hint(&text);
                    Self::local(text).with_hint(hint)
                }
            }
            CallError::NoAnswer { .. } => {
                let text = chain(&error);
                let hint = client_cert_hint(&text).unwrap_or(REPEATED);
                Self::local(text).with_hint(hint)
            }
            other => Self::local(chain(&other)),
        };
        Self { status, ..failure }.with_vault_code(EXIT_REFUSED)
    }
}

/// For transient errors.
pub(crate) const TEMPORARY: &str =
    "This may be temporary: try again, or use another node. `holdfast status` shows the leader.";

/// Whether a refusal says that the cluster has no leader with a majority.
pub(crate) fn lacks_leader(text: &str) -> bool {
    text.contains("no leader is known") || text.contains("no quorum responded")
}

/// Whether a refusal says that the change may have been made.
pub(crate) fn is_outcome_unknown(text: &str) -> bool {
    text.contains("outcome of the write is unknown")
}

fn refused(refusal: ServerRefusal) -> Failure {
    // It can repeat names that others chose. Its further lines must not pass for hints.
    let text = refusal.to_string().replace('\n', "\n  ");
    let hint = match refusal.status {
        503 if is_outcome_unknown(&text) => REPEATED,
        // `explain` asks the cluster for the cause.
        503 if lacks_leader(&text) => "",
        503 if text.contains("this node was removed") => "",
        503 if text.contains("sealed") => "Key holders unseal it with `holdfast operator unseal`.",
        // The text says what to do about a quarantined node, or after a restore.
        503 if text.contains("empty its data directory") || text.contains("operator resume") => "",
        503 if text.contains("namespace is locked")
            || text.contains("namespace has been locked") =>
        {
            "An administrator unlocks it with `holdfast namespace unlock`."
        }
        503 if text.contains("disks are full") => "`holdfast operator members` shows the disks.",
        501 => {
            "Initialize the cluster with `holdfast operator init`. To replace a lost cluster, restore its snapshot instead."
        }
        503 if text.contains("not initialized") => {
            "Initialize the cluster with `holdfast operator init`. To replace a lost cluster, restore its snapshot instead."
        }
        503 => TEMPORARY,
        405 => "This path does not support the operation.",
        _ => "",
    };
    let of_vault = VaultFailure { code: EXIT_REFUSED, text: vault::text::refusal(&refusal) };
    Failure {
        body: refusal.body,
        of_vault: Some(Box::new(of_vault)),
        ..Failure::new(EXIT_REFUSED, text)
    }
    .with_hint(hint)
}

/// Go's clients accept such a certificate, and rustls does not.
pub(crate) const CA_AS_SERVER: &str = "The server presents a CA certificate as its own. Give it a certificate with basicConstraints=CA:FALSE.";

/// What to do if an error has a TLS alert with which the server refused the client.
#[must_use]
pub fn client_cert_hint(text: &str) -> Option<&'static str> {
    let (_, alert) = text.split_once("received fatal alert: ")?;
    if alert.starts_with("CertificateRequired") {
        return Some(
            "The server requires a client certificate: pass --client-cert and --client-key, or set HOLDFAST_CLIENT_CERT and HOLDFAST_CLIENT_KEY.",
        );
    }
    ["Certificate", "UnknownCA", "DecryptError"].iter().any(|name| alert.contains(name))
        .then_some("The server refused the client certificate: check its issuer, validity period and key usage. The server's log has the cause.")
}

fn connection_hint(text: &str) -> &'static str {
    if let Some(hint) = client_cert_hint(text) {
        hint
    } else if text.contains("certificate not valid for name") {
        "Connect to a name that the certificate has, or add this one to it: `holdfast cluster settings --tls-names`, or `peer.tls_names` for one node."
    } else if ["certificate expired", "not valid yet", "Expired", "NotValidYet"]
        .iter()
        .any(|cause| text.contains(cause))
    {
        "The server's certificate has expired or is not valid yet: check the clocks of both machines. A node renews its own certificate when it is unsealed: see \"Expired certificates\" in docs/operations/tls.md."
    } else if text.contains("CaUsedAsEndEntity") {
        CA_AS_SERVER
    } else if text.contains("certificate") || text.contains("UnknownIssuer") {
        "The server's certificate is not trusted: pass its CA certificate with --ca-cert FILE or HOLDFAST_CACERT."
    } else if text.contains("https://")
        && (text.contains("InvalidContentType") || text.contains("corrupt message"))
    {
        "The server uses plain HTTP: set HOLDFAST_ADDR to the same address with http://."
    } else if text.contains("tunnel") {
        "The proxy did not connect to the server: check HOLDFAST_PROXY_ADDR or VAULT_PROXY_ADDR, and for `vault` and `bao` also HTTPS_PROXY and NO_PROXY."
    } else if let Some(hint) = holdfast_agent::proxy_hint() {
        hint
    } else {
        "Is the server running? Set HOLDFAST_ADDR (or --addr) to a node's address, such as https://10.0.0.1:8200."
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::local(format!("{error:#}"))
    }
}

impl From<BuildError> for Failure {
    fn from(error: BuildError) -> Self {
        Self::local(chain(&error)).with_hint(match error {
            BuildError::Certificate => "Check --client-cert and --client-key.",
            _ => "Check --addr or HOLDFAST_ADDR, and --ca-cert or HOLDFAST_CACERT.",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(status: u16, error: &str) -> CallError {
        let errors = if error.is_empty() { vec![] } else { vec![error.to_owned()] };
        CallError::Refused(Box::new(ServerRefusal { status, errors, warnings: vec![], body: None }))
    }

    #[test]
    fn refusals_include_a_hint() {
        for (status, error, hint) in [
            (503, "Vault is sealed", "operator unseal"),
            (503, "Vault is not initialized", "operator init"),
            (503, "too many requests", "try again"),
            (503, "the namespace is locked, so", "namespace unlock"),
            (503, "this namespace has been locked by", "namespace unlock"),
            (
                503,
                "the outcome of the write is unknown: no quorum responded in time",
                "before you repeat",
            ),
        ] {
            let failure = Failure::from(refusal(status, error));
            assert_eq!(failure.code, EXIT_REFUSED);
            assert!(
                failure.text.contains(error) && failure.text.contains(hint),
                "{}",
                failure.text
            );
        }
        // These have a cause already, or get one from `explain`.
        for (status, error) in [
            (404, ""),
            (403, "the MFA code is wrong, expired or already used; try the next one"),
            (403, "permission denied"),
            (503, "no leader is known"),
            (503, "work is paused; run `holdfast operator resume`"),
        ] {
            assert!(!Failure::from(refusal(status, error)).text.contains('\n'));
        }
    }

    #[test]
    fn each_dialect_has_its_own_code_and_message() {
        let failure = |dialect| {
            let failure = Failure::from(refusal(400, "bad")).with_vault_code(EXIT_LOCAL);
            failure.with_hint("hint").in_dialect(dialect)
        };
        let own = failure(Dialect::Holdfast);
        assert_eq!(own.code, EXIT_REFUSED);
        assert!(own.text.ends_with("400: bad\nhint"), "{}", own.text);
        let of_vault = failure(Dialect::Bao);
        assert_eq!(of_vault.code, EXIT_LOCAL);
        assert!(of_vault.text.ends_with("Code: 400. Errors:\n\n* bad\nhint"));
    }

    #[test]
    fn connection_errors_include_a_hint() {
        assert!(connection_hint("invalid peer certificate: UnknownIssuer").contains("--ca-cert"));
        let name = "invalid peer certificate: certificate not valid for name \"lb\"";
        assert!(connection_hint(name).contains("peer.tls_names"));
        let authority = "invalid peer certificate: Other(OtherError(CaUsedAsEndEntity))";
        assert!(connection_hint(authority).contains("CA:FALSE"));
        assert!(
            connection_hint("https://h: received corrupt message of type InvalidContentType")
                .contains("http://")
        );
        assert!(connection_hint("connection refused").contains("Is the server running?"));
    }
}
