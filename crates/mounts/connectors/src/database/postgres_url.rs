//! PostgreSQL's connection strings, as URLs or as `name=value` pairs.
//!
//! As in pgx, Vault's driver, an option that is not for the client is a setting of the session.

use super::{Error, Server};
use crate::tls::{self, Verify};
use rustls::ClientConfig;
use tokio_postgres::Config;
use tokio_postgres::config::SslMode;
use url::form_urlencoded;

const WRONG: Error = Error::Url(
    "expected postgresql://{{username}}:{{password}}@HOST:5432/DATABASE?OPTION=VALUE, or pairs such as host=HOST",
);

/// The options that [`Config`] parses.
const OF_DRIVER: [&str; 15] = [
    "channel_binding",
    "connect_timeout",
    "dbname",
    "host",
    "hostaddr",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_retries",
    "load_balance_hosts",
    "password",
    "port",
    "sslnegotiation",
    "tcp_user_timeout",
    "user",
];

/// Options for what is never used: prepared statements, Kerberos, key files, and encodings other
/// than UTF-8.
const INERT: [&str; 11] = [
    "client_encoding",
    "default_query_exec_mode",
    "description_cache_capacity",
    "krbspn",
    "krbsrvname",
    "min_read_buffer_size",
    "prefer_simple_protocol",
    "sslpassword",
    "statement_cache_capacity",
    "statement_cache_mode",
    "sslcompression",
];

/// A query that a server must answer with `true` or `false` to be chosen.
pub(super) type Condition = (&'static str, bool);
const READ_ONLY: &str = "SHOW transaction_read_only";
const STANDBY: &str = "SELECT pg_catalog.pg_is_in_recovery()";

/// How to connect.
pub(super) struct Settings {
    pub(super) config: Config,
    pub(super) tls: ClientConfig,
    /// The name in the server's certificate; empty for that of the host.
    pub(super) tls_name: String,
    /// `target_session_attrs`. All hosts are tried with each entry in turn.
    pub(super) conditions: &'static [Option<Condition>],
}

/// An option, with its decoded value and its text in the connection string.
struct Pair<'a> {
    name: String,
    value: String,
    text: &'a str,
}

/// The options that [`Config`] does not parse, or not with all values.
#[derive(Default)]
struct Options {
    sslmode: Option<String>,
    has_system_roots: bool,
    omits_sni: bool,
    target: String,
    database: Option<String>,
    application: Option<String>,
    /// Command-line arguments for the server's process.
    arguments: Vec<String>,
}

pub(super) fn settings(server: &Server) -> Result<Settings, Error> {
    let is_url = ["postgres://", "postgresql://"].map(|scheme| server.url.starts_with(scheme));
    let (mut for_driver, pairs, separator) = if is_url.contains(&true) {
        let (start, pairs) = split_url(&server.url);
        (format!("{start}?"), pairs, '&')
    } else {
        (String::new(), split_pairs(&server.url).ok_or(WRONG)?, ' ')
    };
    let mut options = Options::default();
    for pair in pairs {
        if OF_DRIVER.contains(&pair.name.as_str()) {
            for_driver.push_str(pair.text);
            for_driver.push(separator);
        } else {
            options.add(&pair.name, pair.value)?;
        }
    }
    let for_driver = for_driver.trim_end_matches(['?', separator]);
    let mut config: Config = for_driver.parse().map_err(|_| WRONG)?;
    if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
        return Err(WRONG);
    }
    let user = config.get_user().unwrap_or("{{username}}").replace("{{name}}", "{{username}}");
    config.user(user.replace("{{username}}", &server.username));
    config.application_name(options.application.as_deref().unwrap_or("holdfast"));
    if let Some(database) = &options.database {
        config.dbname(database);
    }
    if !options.arguments.is_empty() {
        config.options(options.arguments.join(" "));
    }
    let (mode, verify) = options.protection(server)?;
    config.ssl_mode(mode);
    let versions = [&rustls::version::TLS13, &rustls::version::TLS12];
    let mut tls =
        tls::client(&server.ca_pem, &server.client_pem, &versions, verify).ok_or(Error::Tls)?;
    tls.enable_sni = !options.omits_sni;
    Ok(Settings {
        config,
        tls,
        tls_name: server.tls_name.clone(),
        conditions: options.conditions()?,
    })
}

impl Options {
    fn add(&mut self, name: &str, value: String) -> Result<(), Error> {
        match name {
            "sslmode" => self.sslmode = Some(value),
            "sslsni" => self.omits_sni = value == "0",
            "sslrootcert" if value == "system" => self.has_system_roots = true,
            "target_session_attrs" => self.target = value,
            "database" => self.database = Some(value),
            "application_name" => self.application = Some(value),
            "options" => self.arguments.push(value),
            "sslrootcert" | "sslcert" | "sslkey" | "sslcrl" | "sslcrldir" | "sslinline"
            | "passfile" | "service" | "servicefile" => {
                if !value.is_empty() {
                    return Err(Error::UrlOption(
                        name.to_owned(),
                        "unlike in Vault, files of the node are never read; use the fields tls_ca, tls_certificate, private_key and password",
                    ));
                }
            }
            _ if name.eq_ignore_ascii_case("standard_conforming_strings") && value != "on" => {
                let why = "must be on, because the escaping of names and passwords relies on it";
                return Err(Error::UrlOption(name.to_owned(), why));
            }
            _ if INERT.contains(&name) => {}
            _ if super::is_setting_name(name) => {
                let mut argument = format!("-c {name}=");
                for c in value.chars() {
                    if c == '\\' || c.is_whitespace() {
                        argument.push('\\');
                    }
                    argument.push(c);
                }
                self.arguments.push(argument);
            }
            // It may be a part of a password.
            _ => return Err(WRONG),
        }
        Ok(())
    }

    fn protection(&self, server: &Server) -> Result<(SslMode, Verify), Error> {
        let has_ca = !server.ca_pem.is_empty();
        Ok(match self.sslmode.as_deref() {
            _ if self.has_system_roots => (SslMode::Require, Verify::Full),
            Some("disable") => (SslMode::Disable, Verify::Nothing),
            Some("verify-full") => (SslMode::Require, Verify::Full),
            Some("verify-ca") => (SslMode::Require, Verify::Issuer),
            // As PostgreSQL's own client: the issuer is verified only if its certificate is known.
            Some("require") if has_ca => (SslMode::Require, Verify::Issuer),
            Some("require") => (SslMode::Require, Verify::Nothing),
            None if has_ca => (SslMode::Require, server.verify()),
            None | Some("prefer" | "allow") => (SslMode::Prefer, Verify::Nothing),
            Some(_) => {
                return Err(Error::Url(
                    "sslmode must be disable, prefer, require, verify-ca or verify-full",
                ));
            }
        })
    }

    fn conditions(&self) -> Result<&'static [Option<Condition>], Error> {
        Ok(match self.target.as_str() {
            "" | "any" => &[None],
            "read-write" => &[Some((READ_ONLY, false))],
            "read-only" => &[Some((READ_ONLY, true))],
            "primary" => &[Some((STANDBY, false))],
            "standby" => &[Some((STANDBY, true))],
            "prefer-standby" => &[Some((STANDBY, true)), None],
            _ => {
                return Err(Error::Url(
                    "target_session_attrs must be any, read-write, read-only, primary, standby or prefer-standby",
                ));
            }
        })
    }
}

/// The URL before its query, and the options in the query.
fn split_url(url: &str) -> (&str, Vec<Pair<'_>>) {
    // A password can contain `?`, and an option `@`.
    let is_account =
        |at: &usize| !url[..*at].split_once('?').is_some_and(|(_, rest)| rest.contains('='));
    let host = url.find('@').filter(is_account).unwrap_or(0);
    let Some(query) = url[host..].find('?').map(|at| host + at) else {
        return (url, Vec::new());
    };
    let pairs = url[query + 1..].split('&').filter_map(|text| {
        let (name, value) = form_urlencoded::parse(text.as_bytes()).next()?;
        Some(Pair { name: name.into_owned(), value: value.into_owned(), text })
    });
    (&url[..query], pairs.collect())
}

/// Reads `name=value name='a value'`. A backslash escapes the next character.
fn split_pairs(all: &str) -> Option<Vec<Pair<'_>>> {
    let mut pairs = Vec::new();
    let mut rest = all.trim_start();
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let after = after.trim_start();
        let quoted = after.strip_prefix('\'');
        let mut chars = quoted.unwrap_or(after).chars();
        let mut value = String::new();
        loop {
            match chars.next() {
                None if quoted.is_some() => return None,
                None => break,
                Some('\'') if quoted.is_some() => break,
                Some(c) if quoted.is_none() && c.is_whitespace() => break,
                Some('\\') => value.push(chars.next()?),
                Some(c) => value.push(c),
            }
        }
        pairs.push(Pair {
            name: name.trim_end().to_owned(),
            value,
            text: &rest[..rest.len() - chars.as_str().len()],
        });
        rest = chars.as_str().trim_start();
    }
    Some(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::database::System;

    fn config(url: &str) -> Result<Config, Error> {
        let server = Server {
            system: System::PostgreSql,
            url: url.to_owned(),
            username: "admin".to_owned(),
            passwords: Vec::new(),
            ca_pem: String::new(),
            client_pem: String::new(),
            tls_name: String::new(),
            uses_parameters: true,
            insecure: false,
            plain_passwords: false,
            connections_max: 4,
            reassign_owned_to: String::new(),
            saves_accounts: true,
        };
        settings(&server).map(|settings| settings.config)
    }

    #[test]
    fn both_forms_of_addresses_are_read() {
        for url in [
            "postgresql://{{username}}:{{password}}@db.example:5433/app?sslmode=verify-full&application_name=x",
            "postgres://{{name}}:p?ss@db.example:5433/app?application_name=x&sslrootcert=system",
            "host=db.example port = 5433 user={{username}} password={{password}} sslmode='verify-ca' database=app application_name=x",
        ] {
            let config = config(url).unwrap();
            assert_eq!(config.get_user(), Some("admin"));
            assert_eq!(config.get_ports(), [5433]);
            assert_eq!(config.get_dbname(), Some("app"));
            assert_eq!(config.get_application_name(), Some("x"));
            assert_eq!(config.get_ssl_mode(), SslMode::Require);
        }
        let pooled = config("postgres://{{username}}.tenant:{{password}}@h/d").unwrap();
        assert_eq!(pooled.get_user(), Some("admin.tenant"));
    }

    #[test]
    fn other_options_are_settings_of_the_session() {
        for url in [
            "postgres://h/d?options=-c+a%3D1&search_path=x,%20y%5C&statement_cache_capacity=0",
            r"host=h options='-c a=1' search_path='x, y\\' sslrootcert=''",
        ] {
            let expected = r"-c a=1 -c search_path=x,\ y\\";
            assert_eq!(config(url).unwrap().get_options(), Some(expected));
        }
    }

    #[test]
    fn files_and_invalid_options_are_refused() {
        for (url, expected) in [
            ("", "expected"),
            ("postgresql:///app", "expected"),
            ("http://db.example", "expected"),
            ("host='h", "expected"),
            ("postgresql://h/x?a%20b=1", "expected"),
            ("postgresql://h/x?sslmode=maybe", "sslmode"),
            ("host=h target_session_attrs=x", "target_session_attrs"),
            ("postgresql://h/x?sslrootcert=/ca.pem", "tls_ca"),
            ("postgresql://h/x?ssl%6Bey=/key.pem", "sslkey"),
            ("host=h passfile=/pgpass", "passfile"),
            ("host=h standard_conforming_strings=off", "must be on"),
        ] {
            let error = config(url).unwrap_err().to_string();
            assert!(error.contains(expected), "{url}: {error}");
        }
    }
}
