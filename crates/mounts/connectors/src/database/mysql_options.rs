//! The parameters in a MySQL DSN. As in Go's driver, one that is not for the client is a system
//! variable of the session.

use super::{CONNECT_TIMEOUT, Error, Warning};
use std::time::Duration;
use url::form_urlencoded;

/// Parameters for what is never used: result sets, prepared statements, pools, local files, old
/// password hashes, and encodings other than UTF-8. The time limit of a task replaces those of
/// reads and writes.
const INERT: [&str; 19] = [
    "allowAllFiles",
    "allowOldPasswords",
    "charset",
    "checkConnLiveness",
    "clientFoundRows",
    "collation",
    "columnsWithAlias",
    "compress",
    "connectionAttributes",
    "interpolateParams",
    "loc",
    "maxAllowedPacket",
    "multiStatements",
    "parseTime",
    "readTimeout",
    "rejectReadOnly",
    "timeTruncate",
    "tls",
    "writeTimeout",
];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) connect_timeout: Duration,
    /// The server may ask for the password itself, as PAM and cloud logins do.
    pub(super) allows_cleartext: bool,
    /// A server without TLS is accepted although TLS is requested.
    pub(super) allows_plaintext: bool,
    /// Statements that set system variables.
    pub(super) setup: Vec<String>,
    /// Names a restriction that is not enforced.
    pub(super) warning: Warning,
}

/// A boolean in the forms that Go's driver accepts.
pub(super) fn boolean(value: &str) -> Option<bool> {
    match value {
        "1" | "true" | "TRUE" | "True" => Some(true),
        "0" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Reads the text after the `?`. The caller handles `tls`.
pub(super) fn parse(query: &str) -> Result<Options, Error> {
    let mut options = Options {
        connect_timeout: CONNECT_TIMEOUT,
        allows_cleartext: false,
        allows_plaintext: false,
        setup: Vec::new(),
        warning: None,
    };
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        let wrong = |why| Error::UrlOption(name.to_string(), why);
        let flag = || boolean(&value).ok_or_else(|| wrong("must be true or false"));
        match name.as_ref() {
            "tls" if value == "preferred" => options.allows_plaintext = true,
            "allowFallbackToPlaintext" => options.allows_plaintext = flag()?,
            "allowCleartextPasswords" => options.allows_cleartext = flag()?,
            "allowNativePasswords" if flag()? => {}
            "allowNativePasswords" | "serverPubKey" => {
                let text = format!("{name} in the connection_url is not enforced; use tls=true");
                options.warning = Some(text);
            }
            "timeout" => {
                let time = holdfast_types::parse_duration(&value)
                    .map_err(|_| wrong("must be a duration such as 5s"))?;
                if !time.is_zero() {
                    options.connect_timeout = time;
                }
            }
            name if INERT.contains(&name) => {}
            name if super::is_setting_name(name) => {
                options.setup.push(format!("SET {name} = {value}"));
            }
            _ => return Err(Error::Url("the name of a parameter is invalid")),
        }
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_for_the_client_or_the_session() {
        let query = "parseTime=true&timeout=2s&tls=preferred&time_zone=%27%2B00:00%27&allowCleartextPasswords=1";
        let expected = Options {
            connect_timeout: Duration::from_secs(2),
            allows_cleartext: true,
            allows_plaintext: true,
            setup: vec!["SET time_zone = '+00:00'".to_owned()],
            warning: None,
        };
        assert_eq!(parse(query), Ok(expected));
        assert!(parse("allowNativePasswords=false").unwrap().warning.is_some());
        for wrong in ["timeout=soon", "allowCleartextPasswords=yes", "a;b=1"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
