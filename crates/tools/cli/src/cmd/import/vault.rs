//! Reads secrets of another Vault, OpenBao or Holdfast.

use super::history::{History, VERSIONS_MAX, Values};
use super::{Secret, Target, mounts};
use crate::cli::EXIT_REFUSED;
use crate::failure::Failure;
use crate::output::{print_stderr, printable};
use clap::Args;
use holdfast_client::{CallError, Client, Request, Token};
use holdfast_types::{CanonPath, limits::LIST_KEYS_MAX};
use std::path::PathBuf;

/// Maximum number of secrets per import from Vault.
const SECRETS_MAX: usize = 1_000_000;

#[derive(Args)]
pub(super) struct Vault {
    /// URL of the source, including the port.
    #[arg(long, value_name = "URL")]
    from: String,
    /// Path in a KV engine of the source, such as kv/ or kv/team.
    #[arg(value_name = "PATH")]
    source: String,
    #[command(flatten)]
    access: SourceAccess,
    /// Import all versions and preserve their numbers, instead of only the latest.
    ///
    /// Soft-deleted versions cannot be read, so they are destroyed at the target. --dry-run lists
    /// them; undelete those that you need first. Creation times become the time of the import.
    #[arg(long)]
    all_versions: bool,
    #[command(flatten)]
    target: Target,
}

// How to reach the source. No doc comment, which would become the help of commands.
#[derive(Args)]
pub(crate) struct SourceAccess {
    /// File that contains the source's token.
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<PathBuf>,
    /// Namespace at the source. Defaults to VAULT_NAMESPACE.
    #[arg(long, value_name = "NAME")]
    from_namespace: Option<String>,
    /// CA certificate of the source (PEM). Defaults to VAULT_CACERT or VAULT_CAPATH.
    #[arg(long, value_name = "FILE")]
    from_ca_cert: Option<PathBuf>,
}

pub(super) struct Reader {
    client: Client,
    mount: String,
    /// Path inside the mount.
    below: String,
    is_versioned: bool,
    all_versions: bool,
}

fn variable(name: &str) -> Option<String> {
    let value =
        std::env::var(format!("VAULT_{name}")).or_else(|_| std::env::var(format!("BAO_{name}")));
    value.ok().filter(|value| !value.is_empty())
}

impl SourceAccess {
    fn token(&self) -> Result<Token, Failure> {
        let of_cli = std::env::home_dir().map(|home| home.join(".vault-token"));
        let file = match &self.from_token_file {
            Some(file) => Some(file.clone()),
            None => match variable("TOKEN") {
                Some(token) => return Ok(Token::new(token)),
                None => of_cli.filter(|file| file.exists()),
            },
        };
        let missing = "set VAULT_TOKEN to a token of the source, or pass --from-token-file FILE";
        let file = file.ok_or_else(|| Failure::local(missing))?;
        Ok(Token::new(crate::input::file_text(&file)?.trim()))
    }

    pub(crate) fn client(&self, address: &str) -> Result<Client, Failure> {
        let namespace = self.from_namespace.clone().or_else(|| variable("NAMESPACE"));
        let proxy = holdfast_client::HttpProxy::from_variables(
            &|name| std::env::var(name).ok(),
            &["VAULT_"],
        )
        .map_err(|error| Failure::local(error.to_string()))?;
        let mut builder = Client::builder()
            .proxy(proxy.unwrap_or_default())
            .addr(address)
            .namespace(namespace.unwrap_or_default())
            .token(self.token()?);
        let authority = self.from_ca_cert.clone();
        let default = variable("CACERT").or_else(|| variable("CAPATH"));
        if let Some(path) = authority.or(default.map(PathBuf::from)) {
            builder = builder.ca_cert(crate::input::authorities(&path)?);
        }
        Ok(builder.build()?)
    }
}

impl Vault {
    pub(super) async fn open(self) -> Result<(Reader, Target), Failure> {
        let client = self.access.client(&self.from)?;
        let path = self.source.trim_matches('/');
        let mount = client.sys().mount_of(path).await.map_err(at_source)?;
        let root = mount.path.trim_matches('/');
        let below = path.strip_prefix(root);
        let below =
            below.filter(|below| below.is_empty() || below.starts_with('/')).ok_or_else(|| {
                let text = printable(&format!("the source returned the mount {root}/ for {path}"));
                Failure::local(text)
            })?;
        if mount.kind != "kv" && mount.kind != "generic" {
            let text = format!("{root}/ of the source has the type {}, not kv", mount.kind);
            return Err(Failure::local(text));
        }
        let reader = Reader {
            is_versioned: mount.kv_version() >= 2,
            mount: root.to_owned(),
            below: below.trim_matches('/').to_owned(),
            all_versions: self.all_versions,
            client: client.clone(),
        };
        Ok((reader, self.target))
    }
}

fn at_source(error: impl Into<Failure>) -> Failure {
    error.into().map_text(|text| printable(&format!("at the source: {text}")))
}

impl Reader {
    fn inside(&self, path: &str) -> String {
        let parts = [self.below.as_str(), path];
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        parts.join("/")
    }

    /// The names in a folder. Holdfast returns a limited number at once.
    async fn names(&self, folder: &str) -> Result<Vec<String>, CallError> {
        let mount = &self.mount;
        let path = if self.is_versioned {
            format!("{mount}/metadata/{folder}")
        } else {
            format!("{mount}/{folder}")
        };
        let mut names = self.client.list(&path).await?;
        let mut added = names.len();
        while added >= LIST_KEYS_MAX && names.len() <= SECRETS_MAX {
            let last = names.last().cloned().unwrap_or_default();
            let request = Request::list(&path).query("after", last.as_str());
            let more = match self.client.call(request).await {
                Err(CallError::Refused(refusal)) if refusal.status == 404 => break,
                more => more?.keys(),
            };
            let before = names.len();
            // Vault ignores `after` and returns all names again.
            names.extend(more.into_iter().filter(|name| *name > last));
            added = names.len() - before;
        }
        Ok(names)
    }

    pub(super) async fn paths(&self) -> Result<Vec<String>, Failure> {
        let (mut found, mut listed) = (Vec::new(), 0);
        let mut folders = vec![String::new()];
        while let Some(folder) = folders.pop() {
            let inside = self.inside(folder.trim_end_matches('/'));
            for name in self.names(&inside).await.map_err(at_source)? {
                let path = format!("{folder}{name}");
                // What is no valid folder is reported later, as a secret that cannot be copied.
                if name.ends_with('/') && CanonPath::parse(&path).is_ok() {
                    folders.push(path);
                } else {
                    found.push(path);
                }
            }
            listed += 1;
            if found.len() + folders.len() + listed > SECRETS_MAX {
                let text = format!("more than {SECRETS_MAX} secrets: import one folder at a time");
                return Err(Failure::local(text));
            }
        }
        if self.below.is_empty() {
            return Ok(found);
        }
        // There can be a secret with the path of the folder, which no list inside it contains.
        match self.read("").await {
            Ok(secret) if secret.history.exists => found.push(String::new()),
            Ok(_) if found.is_empty() => {
                let text = format!("the source has no secret at {}/{}", self.mount, self.below);
                return Err(Failure::local(text));
            }
            // Many tokens can read a folder but not the secret with its path.
            Err(failure) if found.is_empty() || failure.code != EXIT_REFUSED => {
                return Err(failure);
            }
            _ => {}
        }
        Ok(found)
    }

    pub(super) const fn is_whole_mount(&self) -> bool {
        self.below.is_empty()
    }

    /// The settings of the mount that do not have their default.
    pub(super) async fn mount_settings(&self) -> Result<Values, Failure> {
        if !self.is_versioned {
            return Ok(Values::new());
        }
        let settings = mounts::read(&self.client, &self.mount).await;
        Ok(settings.map_err(at_source)?.unwrap_or_else(|| {
            print_stderr(&printable(&format!(
                "warning: the token of the source cannot read {}/config, so settings of the mount are not copied",
                self.mount
            )));
            Values::new()
        }))
    }

    pub(super) async fn read(&self, path: &str) -> Result<Secret, Failure> {
        let inside = self.inside(path);
        let mut secret = Secret::default();
        if !self.is_versioned {
            let values = self.client.kv1(&self.mount).get(&inside).await;
            secret.history = History::of(values.map_err(at_source)?);
            return Ok(secret);
        }
        let count = if self.all_versions { VERSIONS_MAX } else { 1 };
        let history = History::read(&self.client.kv2(&self.mount), &inside, count).await;
        secret.history = history.map_err(at_source)?;
        secret.has_all_versions = self.all_versions;
        let unread = secret.history.unread;
        if self.all_versions && unread > 0 {
            let text = format!(
                "its {unread} oldest versions; an import copies at most {VERSIONS_MAX}, and `holdfast migrate` moves whole histories"
            );
            secret.left_out.push(text);
        }
        if secret.history.needs_metadata_cas {
            secret.left_out.push("the setting metadata_cas_required is not copied".to_owned());
        }
        Ok(secret)
    }
}
