//! LDAP directories.
//!
//! - Every operation has a time limit, and every search a limit on entries.
//! - An empty password never authenticates: directories treat such a bind as anonymous and report success.
//! - Errors contain no name, address or text of the directory, because anyone who tries to log in can see them.

mod changes;
mod filter;
mod stream;

use crate::outbound::{self, Target};
use crate::tls::{self, Verify};
use ldap3::adapters::{Adapter, EntriesOnly, PagedResults};
use ldap3::{DerefAliases, Ldap, LdapError, Scope, SearchEntry, SearchOptions};
use rustls::{ClientConfig, SupportedProtocolVersion};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use url::Url;

pub use changes::{Attribute, Change, Edit, Passwords};
pub use filter::{
    FILTER_BYTES_MAX, is_shallow_filter, is_valid_filter, without_double_parentheses,
};
pub use ldap3::{dn_escape as escape_dn, ldap_escape as escape_filter};

/// Longest time limit for a connection, so that a dead server leaves time for the next one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Results of a bind that mean that name or password are wrong: no such object, invalid DN, inappropriate
/// authentication, invalid credentials, insufficient access, unwilling.
const WRONG_CREDENTIALS: [u32; 6] = [32, 34, 48, 49, 50, 53];
const NO_SUCH_OBJECT: u32 = 32;
const SIZE_LIMIT_EXCEEDED: u32 = 4;

/// Why a request to a directory failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No server could be reached.
    #[error("cannot connect to the directory: {0}")]
    Connect(String),
    /// The asker may not connect there. Unlike the cause, the text does not name the host.
    #[error(
        "this namespace may not connect to the directory; an operator can allow its address with outbound.allow in the node configuration"
    )]
    Outbound,
    /// The certificates or the key for TLS are invalid.
    #[error("invalid certificate or key for connections to the directory")]
    Tls,
    /// The directory does not accept the configured account.
    #[error("the directory does not accept the account in binddn and bindpass")]
    Account,
    /// The connection ended, or there was no answer in time.
    #[error("no answer from the directory")]
    NoAnswer,
    /// The filter of a search is invalid.
    #[error(
        "invalid search filter for the directory; correct userfilter or groupfilter (RFC 4515)"
    )]
    Filter,
    /// The directory reported an error.
    #[error("the directory answered with error {0}{meaning}", meaning = meaning(*.0))]
    Refused(u32),
    /// A search found more than the limit.
    #[error("the directory found too many entries")]
    TooMany,
}

/// What the most frequent errors mean. The directory's own texts may contain values.
const fn meaning(code: u32) -> &'static str {
    match code {
        8 => " (stronger authentication required)",
        10 => " (the server can only refer to another one)",
        13 => " (TLS required)",
        16 => " (no such attribute)",
        17 => " (unknown attribute)",
        19 => " (constraint violation; for passwords: not accepted by the directory's policy)",
        20 => " (the value exists already)",
        21 => " (invalid value)",
        32 => " (no such entry)",
        34 => " (invalid name of an entry)",
        50 => " (insufficient access)",
        53 => {
            " (unwilling; for passwords: TLS is required, or the directory's policy does not accept it)"
        }
        64 => " (the name does not fit the entry)",
        65 => " (the attributes do not fit the object classes)",
        68 => " (the entry exists already)",
        _ => "",
    }
}

impl From<LdapError> for Error {
    fn from(error: LdapError) -> Self {
        match error {
            LdapError::FilterParsing => Self::Filter,
            LdapError::LdapResult { result } => Self::Refused(result.rc),
            _ => Self::NoAnswer,
        }
    }
}

/// How to connect to a directory.
#[derive(Clone, Default)]
pub struct Server {
    /// URLs, tried in order.
    pub urls: Vec<String>,
    /// Switch to TLS on connections to `ldap://` URLs.
    pub starttls: bool,
    /// Do not verify the server's certificate.
    pub insecure: bool,
    /// Trusted CA certificates (PEM); empty for those of the operating system.
    pub ca_pem: String,
    /// The client's certificate and key (PEM); empty for none.
    pub client_pem: String,
    /// Refuse TLS 1.2.
    pub only_tls13: bool,
    /// Refuse TLS 1.3.
    pub only_tls12: bool,
    /// Time limit of a connection; at most 5 s.
    pub connect_timeout: Duration,
    /// Time limit of each operation.
    pub timeout: Duration,
}

impl Server {
    fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let mut versions = vec![&rustls::version::TLS13, &rustls::version::TLS12];
        if self.only_tls13 {
            versions.pop();
        } else if self.only_tls12 {
            versions.remove(0);
        }
        versions
    }

    fn tls(&self) -> Option<ClientConfig> {
        let versions = self.versions();
        tls::client(&self.ca_pem, &self.client_pem, &versions, Verify::Full)
    }

    fn connection_tls(&self) -> Option<ClientConfig> {
        if self.insecure {
            return tls::client("", "", rustls::DEFAULT_VERSIONS, Verify::Nothing);
        }
        self.tls()
    }

    /// Whether the settings for TLS are valid.
    #[must_use]
    pub fn has_valid_tls(&self) -> bool {
        self.tls().is_some()
    }
}

/// Whether a text is the URL of a directory.
#[must_use]
pub fn is_url(text: &str) -> bool {
    Url::parse(text).is_ok_and(|url| {
        let host = url.host_str().unwrap_or_default();
        matches!(url.scheme(), "ldap" | "ldaps") && !host.is_empty()
    })
}

/// A connection. It closes when it is dropped.
pub struct Connection {
    ldap: Ldap,
    timeout: Duration,
    /// The tasks that read and write. They end with the set.
    _tasks: JoinSet<()>,
}

/// A search.
#[derive(Default)]
pub struct Search<'a> {
    /// Where to search.
    pub base_dn: &'a str,
    /// Look only at the base itself.
    pub only_base: bool,
    /// The filter.
    pub filter: &'a str,
    /// The attributes to return.
    pub attributes: &'a [&'a str],
    /// The maximum number of entries.
    pub limit: usize,
    /// The number of entries to request at a time; 0 for all.
    pub page_size: u32,
    /// Whether to follow aliases: `never`, `finding`, `searching` or `always`.
    pub aliases: &'a str,
}

/// An entry that a search found.
pub struct Entry {
    /// The distinguished name.
    pub dn: String,
    attributes: BTreeMap<String, Vec<Vec<u8>>>,
}

impl Entry {
    /// The values of an attribute. Names of attributes ignore case.
    #[must_use]
    pub fn values(&self, attribute: &str) -> &[Vec<u8>] {
        self.attributes.get(&attribute.to_ascii_lowercase()).map_or(&[], Vec::as_slice)
    }

    /// The values of an attribute that are text.
    pub fn texts(&self, attribute: &str) -> impl Iterator<Item = &str> {
        self.values(attribute).iter().filter_map(|value| str::from_utf8(value).ok())
    }
}

impl From<SearchEntry> for Entry {
    fn from(entry: SearchEntry) -> Self {
        let texts = entry.attrs.into_iter().map(|(name, values)| {
            let values = values.into_iter().map(String::into_bytes).collect();
            (name, values)
        });
        let mut attributes: BTreeMap<String, Vec<Vec<u8>>> = BTreeMap::new();
        texts.chain(entry.bin_attrs).for_each(|(name, values)| {
            let known = attributes.entry(name.to_ascii_lowercase()).or_default();
            known.extend::<Vec<Vec<u8>>>(values);
        });
        Self { dn: entry.dn, attributes }
    }
}

impl Connection {
    /// Connects to the first server that answers.
    ///
    /// # Errors
    /// When none does, or the settings are invalid.
    pub async fn open(server: &Server) -> Result<Self, Error> {
        let mut failed = Error::Connect("no URL".to_owned());
        let urls: Vec<Url> = server
            .urls
            .iter()
            .filter(|url| is_url(url))
            .filter_map(|url| Url::parse(url).ok())
            .collect();
        for url in &urls {
            let usual = if url.scheme() == "ldaps" { 636 } else { 389 };
            let host = url.host_str().unwrap_or_default();
            let target = Target::Tcp(host, url.port().unwrap_or(usual));
            let opened = outbound::connect(target, |addresses| async move {
                stream::open(server, url, &*addresses).await
            });
            failed = match opened.await {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => error,
                Err(outbound::Error::Unresolved(_)) => {
                    Error::Connect("cannot resolve its name".to_owned())
                }
                Err(why @ (outbound::Error::Blocked | outbound::Error::Descriptors)) => {
                    Error::Connect(why.to_string())
                }
                Err(_) => Error::Outbound,
            };
        }
        Err(failed)
    }

    /// Authenticates. Returns whether name and password are right.
    ///
    /// # Errors
    /// When the directory cannot decide.
    pub async fn bind(&mut self, name: &str, password: &str) -> Result<bool, Error> {
        if name.is_empty() || password.is_empty() {
            return Ok(false);
        }
        match self.simple_bind(name, password).await? {
            0 => Ok(true),
            code if WRONG_CREDENTIALS.contains(&code) => Ok(false),
            code => Err(Error::Refused(code)),
        }
    }

    /// Continues without a name.
    pub async fn become_anonymous(&mut self) -> Result<(), Error> {
        match self.simple_bind("", "").await? {
            0 => Ok(()),
            code => Err(Error::Refused(code)),
        }
    }

    async fn simple_bind(&mut self, name: &str, password: &str) -> Result<u32, Error> {
        self.ldap.with_timeout(self.timeout);
        Ok(self.ldap.simple_bind(name, password).await?.rc)
    }

    /// Searches. A base that does not exist contains nothing.
    ///
    /// # Errors
    /// When the search fails or finds more entries than its limit.
    pub async fn search(&mut self, search: &Search<'_>) -> Result<Vec<Entry>, Error> {
        if !is_shallow_filter(search.filter) {
            return Err(Error::Filter);
        }
        let aliases = match search.aliases {
            "finding" => DerefAliases::Finding,
            "searching" => DerefAliases::Searching,
            "always" => DerefAliases::Always,
            _ => DerefAliases::Never,
        };
        let scope = if search.only_base { Scope::Base } else { Scope::Subtree };
        let attributes: Vec<String> =
            search.attributes.iter().map(|name| (*name).to_owned()).collect();
        let mut adapters: Vec<Box<dyn Adapter<'_, String, Vec<String>>>> =
            vec![Box::new(EntriesOnly::new())];
        if let Ok(size) = i32::try_from(search.page_size)
            && size > 0
        {
            adapters.push(Box::new(PagedResults::new(size)));
        }
        self.ldap.with_timeout(self.timeout);
        self.ldap.with_search_options(SearchOptions::new().deref(aliases));
        let mut found = self
            .ldap
            .streaming_search_with(adapters, search.base_dn, scope, search.filter, attributes)
            .await?;
        let mut entries = Vec::new();
        while let Some(entry) = found.next().await? {
            if entries.len() == search.limit {
                return Err(Error::TooMany);
            }
            entries.push(SearchEntry::construct(entry).into());
        }
        match found.finish().await.rc {
            0 | NO_SUCH_OBJECT => Ok(entries),
            SIZE_LIMIT_EXCEEDED => Err(Error::TooMany),
            code => Err(Error::Refused(code)),
        }
    }
}
