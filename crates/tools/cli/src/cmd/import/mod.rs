//! `holdfast import`: copies secrets from elsewhere into a KV engine.

mod copy;
mod history;
mod kubernetes;
mod mounts;
mod secret;
mod summary;
mod vault;
mod version_numbers;

use super::kv::Location;
use crate::cli::{EXIT_LOCAL, EXIT_REFUSED, Global};
use crate::failure::Failure;
use crate::input;
use crate::output::{print_stderr, printable};
use crate::session::Session;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use copy::Copier;
use futures::StreamExt;
use holdfast_connectors::aws::{Error, Key, Secrets};
use holdfast_connectors::azure::{Client as AzureClient, Cloud, Tenant};
use holdfast_connectors::google::{Project, ServiceAccount};
use holdfast_connectors::http;
use holdfast_types::CanonPath;
use mounts::Mounts;
use secret::Secret;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use summary::Summary;
pub(super) use vault::SourceAccess;

/// Secrets that are copied at the same time.
const AT_ONCE: usize = 8;
/// Bytes in a MiB.
const MIB: u64 = 1024 * 1024;
/// Time between two lines about the progress.
const PROGRESS: Duration = Duration::from_secs(1);

/// Import secrets into a KV engine from Vault, a cloud, Kubernetes or a file.
///
/// Each secret is read back and compared. The import is idempotent: identical secrets are skipped,
/// and different ones are reported but replaced only with --overwrite. Values are never printed.
/// Anything that cannot be imported is listed, and the exit code is then 4.
#[derive(Args)]
pub(crate) struct Import {
    #[command(subcommand)]
    from: Origin,
}

#[derive(Subcommand)]
enum Origin {
    /// Import from Vault or OpenBao.
    ///
    /// The source's token comes from VAULT_TOKEN, BAO_TOKEN or ~/.vault-token. All VAULT_*
    /// variables apply to the source; set HOLDFAST_ADDR and HOLDFAST_TOKEN, or log in, for the
    /// target.
    Vault(vault::Vault),
    /// Import a dotenv file (NAME=VALUE lines) into one secret.
    ///
    /// Variables in values are not expanded. Lines that Node.js, Python and shells parse
    /// differently cause a warning or an error.
    Env {
        /// File, or `-` for standard input.
        file: PathBuf,
        /// Set the file's keys in an existing secret, and keep its other keys.
        #[arg(long, conflicts_with = "overwrite")]
        merge: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Import the values of Kubernetes Secrets, into NAMESPACE/NAME below the target path.
    ///
    /// Binary values are stored in base64 and listed in the custom metadata key `base64_keys`.
    Kubernetes {
        /// Manifests, or the output of `kubectl get secret -o json` or `-o yaml`, or `-` for standard input.
        file: PathBuf,
        /// Also import service account tokens, bootstrap tokens and the CA keys of webhooks.
        #[arg(long)]
        cluster_credentials: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Import from AWS Secrets Manager.
    ///
    /// Uses AWS_REGION, and the credentials of the environment, the profile, the pod or the machine.
    Aws {
        /// Only import secrets whose name has this prefix.
        #[arg(default_value = "")]
        prefix: String,
        #[command(flatten)]
        target: Target,
    },
    /// Import the latest version of each secret from Google Secret Manager.
    ///
    /// Uses GOOGLE_APPLICATION_CREDENTIALS, gcloud's application default login, or the metadata server.
    Gcp {
        /// Only import secrets whose name has this prefix.
        #[arg(default_value = "")]
        prefix: String,
        /// Project ID. Defaults to that of the key file, GOOGLE_CLOUD_PROJECT or the machine.
        #[arg(long, value_name = "ID")]
        project: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Import from Azure Key Vault.
    ///
    /// Uses AZURE_TENANT_ID, AZURE_CLIENT_ID and AZURE_CLIENT_SECRET, or the identity of the pod or the machine.
    Azure {
        /// URL of the key vault, such as `https://NAME.vault.azure.net`.
        vault: String,
        /// Only import secrets whose name has this prefix.
        #[arg(default_value = "")]
        prefix: String,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Args)]
struct Target {
    /// Target path in a KV engine, such as secret/app.
    #[arg(long, value_name = "PATH")]
    to: String,
    /// Replace secrets that differ, with all their keys. KV version 2 keeps the previous value as an older version.
    #[arg(long)]
    overwrite: bool,
    /// Only report what would be imported.
    #[arg(long)]
    dry_run: bool,
    /// Stop once the total size of the secrets exceeds this many MiB.
    #[arg(long, value_name = "MIB", default_value_t = 256)]
    max_size: u64,
}

/// Where secrets come from.
enum Source<'a> {
    Vault(vault::Reader),
    Aws(Secrets),
    /// With the beginning of the names.
    Google(Project<'a>, String),
    Azure(AzureClient<'a>, String),
    Read(BTreeMap<String, Secret>),
}

/// The secret in the answer of a cloud. Others can still be copied if it refuses this one.
fn only<T>(answer: Result<Option<T>, http::Error>) -> Result<T, Failure> {
    match answer {
        Ok(Some(found)) => Ok(found),
        Ok(None) => Err(refused("it has no current version")),
        Err(why @ (http::Error::Refused { .. } | http::Error::Status { .. })) => {
            Err(refused(&why.to_string()))
        }
        Err(why) => Err(Failure::caused_by("cannot read it", &why)),
    }
}

impl Source<'_> {
    /// The paths of all secrets, relative to the target.
    async fn paths(&self, summary: &mut Summary) -> Result<Vec<String>, Failure> {
        let failed = |why: http::Error| Failure::caused_by("cannot list the secrets", &why);
        match self {
            Self::Vault(reader) => reader.paths().await,
            Self::Aws(secrets) => secrets
                .names()
                .await
                .map_err(|why| Failure::caused_by("cannot list the secrets of AWS", &why)),
            Self::Google(project, prefix) => {
                let mut names = project.names().await.map_err(failed)?;
                names.retain(|name| name.starts_with(prefix));
                Ok(names)
            }
            Self::Azure(vault, prefix) => {
                let mut names = Vec::new();
                let all = vault.secret_names().await.map_err(failed)?.into_iter();
                for (name, is_enabled) in all.filter(|(name, _)| name.starts_with(prefix)) {
                    if is_enabled {
                        names.push(name);
                    } else {
                        summary.leave_out(&name, "it is disabled at the source".to_owned());
                    }
                }
                Ok(names)
            }
            Self::Read(secrets) => Ok(secrets.keys().cloned().collect()),
        }
    }

    async fn read(&self, path: &str) -> Result<Secret, Failure> {
        match self {
            Self::Vault(reader) => reader.read(path).await,
            Self::Aws(secrets) => {
                let value = secrets.value(path).await.map_err(|why| {
                    // Other secrets can still be copied if AWS refuses this one.
                    let code = match why {
                        Error::Refused { .. } | Error::Unexpected(_) => EXIT_REFUSED,
                        _ => EXIT_LOCAL,
                    };
                    Failure::caused_by("cannot read it", &why).with_code(code)
                })?;
                let binary =
                    || Secret::from_base64(value["SecretBinary"].as_str().unwrap_or_default());
                Ok(value["SecretString"].as_str().map_or_else(binary, Secret::from_text))
            }
            Self::Google(project, _) => {
                let found = only(project.latest(path).await)?;
                Ok(match std::str::from_utf8(&found) {
                    Ok(text) => Secret::from_text(text),
                    Err(_) => Secret::from_base64(&STANDARD.encode(&*found)),
                })
            }
            Self::Azure(vault, _) => Ok(Secret::from_text(&only(vault.secret(path).await)?)),
            Self::Read(secrets) => Ok(secrets.get(path).cloned().unwrap_or_default()),
        }
    }
}

impl Import {
    /// The session with the target. `VAULT_` variables belong to the source if that is Vault.
    pub(super) fn session(&self, global: Global) -> Result<Session, Failure> {
        match self.from {
            Origin::Vault(_) => Session::open_without_vault(global),
            _ => Session::open(global),
        }
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (account, tenant, address);
        let mut summary = Summary::default();
        let (source, target) = match self.from {
            Origin::Vault(from) => {
                let (reader, target) = from.open().await?;
                (Source::Vault(reader), target)
            }
            Origin::Env { file, merge, target } => {
                let found = parsed(&file, holdfast_text::parse_env)?;
                for warning in &found.warnings {
                    print_stderr(&format!("warning: {warning}"));
                }
                let secrets = [(
                    String::new(),
                    Secret { is_merged: merge, ..Secret::from_values(found.values) },
                )];
                summary.can_merge = true;
                (Source::Read(secrets.into()), target)
            }
            Origin::Kubernetes { file, cluster_credentials, target } => {
                let found = parsed(&file, kubernetes::parse)?;
                let secrets = found.select(cluster_credentials, &mut summary);
                (Source::Read(secrets), target)
            }
            Origin::Aws { prefix, target } => (Source::Aws(aws(prefix)?), target),
            Origin::Gcp { prefix, project, target } => {
                account = ServiceAccount {
                    // The variable of Google's own tools.
                    endpoint: self::address("CLOUDSDK_API_ENDPOINT_OVERRIDES_SECRETMANAGER")?,
                    ..ServiceAccount::default()
                };
                let project = google(&account, project).await?;
                (Source::Google(project, prefix), target)
            }
            Origin::Azure { vault, prefix, target } => {
                (tenant, address) = (azure(&vault)?, vault);
                let client = tenant
                    .key_vault(&address)
                    .await
                    .map_err(|why| Failure::caused_by("cannot log in", &why))?;
                (Source::Azure(client, prefix), target)
            }
        };
        target.import(session, &source, summary).await
    }
}

/// Parses a file, or standard input for `-`.
fn parsed<T>(file: &Path, parse: fn(&str) -> Result<T, String>) -> Result<T, Failure> {
    let (name, text) = if file.as_os_str() == "-" {
        ("standard input".into(), input::stdin_text()?)
    } else {
        (file.to_string_lossy(), input::file_text(file)?)
    };
    parse(&text).map_err(|why| Failure::local(printable(&format!("{name}: {why}"))))
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

/// The address in a variable, which gets credentials; empty if it is not set.
fn address(name: &str) -> Result<String, Failure> {
    let url = variable(name);
    if url.is_empty() || http::is_protected(&url) {
        return Ok(url);
    }
    let text = format!("{name} must be an address such as https://HOST");
    Err(Failure::local(text))
}

/// The secrets of a project, by default of the one that the identity of this process belongs to.
async fn google(account: &ServiceAccount, id: Option<String>) -> Result<Project<'_>, Failure> {
    let failed = |why: http::Error| Failure::caused_by("cannot log in", &why);
    let client = account.client().await.map_err(failed)?;
    let id = match id {
        None => client.project_of_process().await.map_err(failed)?,
        given => given,
    };
    let id = id.ok_or_else(|| Failure::local("the credentials name no project; set --project"))?;
    Ok(Project::new(client, &id))
}

fn azure(vault: &str) -> Result<Tenant, Failure> {
    if !http::is_protected(vault) {
        let text = "the key vault's URL must have the form https://NAME.vault.azure.net";
        return Err(Failure::local(text));
    }
    // Without credentials, it is the identity of this process.
    Ok(Tenant {
        id: String::new(),
        client_id: String::new(),
        client_secret: String::new().into(),
        cloud: Cloud::of_vault(vault),
        endpoint: String::new(),
        ca_pem: String::new(),
    })
}

fn aws(prefix: String) -> Result<Secrets, Failure> {
    let region = Some(variable("AWS_REGION"))
        .filter(|region| !region.is_empty())
        .unwrap_or_else(|| variable("AWS_DEFAULT_REGION"));
    if region.is_empty() {
        let text = "set AWS_REGION";
        return Err(Failure::local(text));
    }
    let endpoint = variable("AWS_ENDPOINT_URL");
    Ok(Secrets {
        // The identity of this process.
        key: Key::default(),
        region,
        endpoint,
        prefix,
    })
}

/// An error that concerns one secret. The others are copied.
fn refused(text: &str) -> Failure {
    Failure::new(EXIT_REFUSED, text)
}

/// Adds to each path why it cannot be copied, if so. A source can return any text as a name.
fn check_paths(paths: Vec<String>) -> Vec<(String, Result<(), Failure>)> {
    let mut taken = BTreeSet::new();
    let mut check = |path: &str| -> Result<(), Failure> {
        let parsed = CanonPath::parse(path).map_err(|why| refused(&why.to_string()))?;
        if taken.insert(parsed.as_str().to_owned()) {
            Ok(())
        } else {
            Err(refused("another secret of the source has the same path"))
        }
    };
    let checked = paths.into_iter().map(|path| {
        let checked = check(path.trim_matches('/'));
        (path, checked)
    });
    checked.collect()
}

/// Refuses the `data/` of the API, which is not a part of the secret's path.
fn check_target(to: &Location) -> Result<(), Failure> {
    match to.path().split_once('/') {
        Some(("data", rest)) if to.is_versioned() => {
            let meant = to.at(rest).shown();
            let text = format!("--to must not contain the API's data/ segment: use --to {meant}");
            Err(Failure::local(text))
        }
        _ => Ok(()),
    }
}

impl Target {
    async fn import(
        &self,
        session: &Session,
        source: &Source<'_>,
        mut summary: Summary,
    ) -> Result<(), Failure> {
        let to = Location::find(session, &self.to).await?;
        check_target(&to)?;
        let paths = check_paths(source.paths(&mut summary).await?);
        let total = paths.len();
        let mounts = match source {
            Source::Vault(reader) => {
                let settings = reader.mount_settings().await?;
                Mounts::prepare(session, settings, reader.is_whole_mount(), &to, self.dry_run)
                    .await?
            }
            _ => Mounts::default(),
        };
        let copier = Copier { session, mounts, overwrite: self.overwrite, dry_run: self.dry_run };
        let (to, copier, size) = (&to, &copier, &AtomicU64::new(0));
        let copies = paths.into_iter().map(|(path, checked)| async move {
            let inner = [to.path(), path.trim_matches('/')];
            let inner: Vec<&str> = inner.into_iter().filter(|part| !part.is_empty()).collect();
            let target = to.at(&inner.join("/"));
            let copied = async {
                checked?;
                let mut secret = source.read(&path).await?;
                self.count_size(size, secret.size())?;
                Ok((copier.copy(&target, &mut secret).await?, secret))
            };
            (target.shown(), copied.await)
        });
        let mut copies = futures::stream::iter(copies).buffer_unordered(AT_ONCE);
        let mut reported = Instant::now();
        while let Some((path, copied)) = copies.next().await {
            summary.add(path, copied.map_err(|why: Failure| session.failure(why)))?;
            if reported.elapsed() >= PROGRESS {
                reported = Instant::now();
                print_stderr(&format!("{} of {total} secrets", summary.count()));
            }
        }
        summary.print(session.out, self.dry_run)?;
        summary.check()
    }

    /// Adds bytes to the total that was read.
    fn count_size(&self, total: &AtomicU64, bytes: u64) -> Result<(), Failure> {
        if total.fetch_add(bytes, Ordering::Relaxed) + bytes <= self.max_size.saturating_mul(MIB) {
            return Ok(());
        }
        Err(Failure::local(format!(
            "the secrets are larger than {} MiB; --max-size sets the limit",
            self.max_size
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_is_without_the_data_of_the_api() {
        let engine = Location::versioned("secret");
        assert!(check_target(&engine).is_ok() && check_target(&engine.at("database")).is_ok());
        let failure = check_target(&engine.at("data/app")).err().unwrap();
        assert!(failure.text.ends_with("--to secret/app"), "{}", failure.text);
    }

    #[test]
    fn unsafe_and_repeated_paths_are_refused() {
        let paths = ["a/b", "/a/b", "a/../b", "a//b", "a\u{1b}b", "/c"];
        let checked = check_paths(Vec::from(paths.map(str::to_owned)));
        let accepted: Vec<bool> = checked.iter().map(|(_, checked)| checked.is_ok()).collect();
        assert_eq!(accepted, [true, false, false, false, false, true]);
    }
}
