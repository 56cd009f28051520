//! `holdfast secrets` and `holdfast auth`: the mount table, which holds secrets engines and auth methods.

use super::deleted_mounts::{self, Purge, Undelete};
use super::paths::{self};
use crate::cli::EXIT_REFUSED;
use crate::dialect::Dialect;
use crate::failure::Failure;
use crate::input;
use crate::output::plain_text;
use crate::response::{data_of, without_nulls};
use crate::session::Session;
use crate::vault;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};
use std::time::{Duration, Instant};

/// Maximum time that `secrets move` and `auth move` wait for the server to finish.
const MOVE_TIME_MAX: Duration = Duration::from_secs(600);
const MOVE_POLL_PERIOD: Duration = Duration::from_millis(250);

/// One of the two mount tables.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Table {
    route: &'static str,
    /// What the API paths of its mounts begin with.
    prefix: &'static str,
    noun: &'static str,
    pub(super) command: &'static str,
    pub(super) deleted_route: &'static str,
}

pub(crate) const SECRETS: Table = Table {
    route: "sys/mounts",
    prefix: "",
    noun: "secrets engine",
    command: "secrets",
    deleted_route: "sys/deleted-mounts",
};
pub(crate) const AUTH: Table = Table {
    route: "sys/auth",
    prefix: "auth/",
    noun: "auth method",
    command: "auth",
    deleted_route: "sys/deleted-auth",
};

#[derive(Subcommand)]
pub(crate) enum Mounts {
    Enable(Enable),
    /// Disable a mount, and revoke its leases and tokens. Its data is erased after the cluster's `deleted_mount_retention`.
    Disable {
        /// Mount path.
        path: String,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// List the mounts.
    List {
        /// Also show TTLs, options and versions.
        #[arg(long)]
        detailed: bool,
        /// List the disabled mounts that can be undeleted.
        #[arg(long, conflicts_with = "detailed")]
        deleted: bool,
    },
    Undelete(Undelete),
    Purge(Purge),
    Tune(Tune),
    /// Move a mount and its data to another path. Policies that name the old path do not change.
    Move {
        /// Current mount path.
        from: String,
        /// New mount path.
        to: String,
    },
}

/// Enable a secrets engine or an auth method.
#[derive(Args)]
pub(crate) struct Enable {
    /// Type of the engine or method, such as kv-v2 or userpass.
    #[arg(value_name = "TYPE")]
    kind: String,
    /// Mount path. Defaults to the type.
    #[arg(long)]
    path: Option<String>,
    /// Stored for compatibility with Vault; has no effect.
    #[arg(long, hide = true)]
    local: bool,
    /// Stored for compatibility with Vault; has no effect.
    #[arg(long, hide = true)]
    seal_wrap: bool,
    /// Stored for compatibility with Vault; has no effect.
    #[arg(long, hide = true)]
    force_no_cache: bool,
    #[command(flatten)]
    settings: Settings,
}

/// Show or change the settings of a mount.
#[derive(Args)]
pub(crate) struct Tune {
    /// Mount path.
    path: String,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Args)]
struct Settings {
    /// Description, shown in lists.
    #[arg(long)]
    description: Option<String>,
    /// Default TTL of leases and tokens, such as 1h.
    #[arg(long, value_name = "DURATION")]
    default_lease_ttl: Option<String>,
    /// Maximum TTL of leases and tokens.
    #[arg(long, value_name = "DURATION")]
    max_lease_ttl: Option<String>,
    /// Version of the external plugin, such as v1.2.3. A new mount gets the highest by default.
    #[arg(long, value_name = "VERSION")]
    plugin_version: Option<String>,
    /// Option of the engine or method. Can be repeated.
    #[arg(long = "option", alias = "options", value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// Version of the engine; the same as `--option version=NUMBER`.
    #[arg(long, value_name = "NUMBER")]
    version: Option<u8>,
    /// `unauth` lists the mount on the login page of the UI; `hidden` does not.
    #[arg(long, value_name = "VISIBILITY")]
    listing_visibility: Option<String>,
    /// Request field that audit devices log in plaintext. Can be repeated.
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    audit_non_hmac_request_keys: Vec<String>,
    /// Response field that audit devices log in plaintext. Can be repeated.
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    audit_non_hmac_response_keys: Vec<String>,
    /// Request header that the mount receives. Can be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    passthrough_request_headers: Vec<String>,
    /// Response header that the mount can set. Can be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    allowed_response_headers: Vec<String>,
    /// Managed key that the mount can use. Can be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    allowed_managed_keys: Vec<String>,
    /// Type of the tokens that an auth method issues, such as default-service or batch.
    #[arg(long, value_name = "TYPE")]
    token_type: Option<String>,
    /// Number of failed logins after which an auth method locks a user out.
    #[arg(long, value_name = "COUNT")]
    user_lockout_threshold: Option<u64>,
    /// How long a user stays locked out.
    #[arg(long, value_name = "DURATION")]
    user_lockout_duration: Option<String>,
    /// Time without a failed login after which the count starts again.
    #[arg(long, value_name = "DURATION")]
    user_lockout_counter_reset_duration: Option<String>,
    /// Disable user lockout.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    user_lockout_disable: Option<bool>,
}

impl Mounts {
    pub(crate) async fn run(self, session: &Session, table: Table) -> Result<(), Failure> {
        match self {
            Self::Enable(enable) => enable.run(session, table).await,
            Self::Disable { path, yes } => {
                let path = path.trim_matches('/');
                let question = format!("Disable {path}/ and delete all its data?");
                session.confirm_unless_vault(&question, yes)?;
                let request = Request::delete(&format!("{}/{path}", table.route));
                session.call(request).await?;
                session.out.success(
                    &format!("Disabled (if it existed): {path}/"),
                    &format!("Disabled the {} (if it existed) at: {path}/", table.noun),
                )?;
                deleted_mounts::show_way_back(session, table, path).await
            }
            Self::Undelete(undelete) => undelete.run(session, table).await,
            Self::Purge(purge) => purge.run(session, table).await,
            Self::List { deleted: true, .. } => deleted_mounts::list(session, table).await,
            Self::List { detailed, .. } => list(session, table, detailed).await,
            Self::Tune(Tune { path, settings }) => match settings.into_body()? {
                body if body.is_empty() && !session.is_vault() => {
                    paths::show(session, Request::get(&table.tune_route(&path, session.dialect())))
                        .await
                }
                body => table.tune(session, &path, body.into()).await,
            },
            Self::Move { from, to } => table.remount(session, &from, &to).await,
        }
    }
}

impl Enable {
    async fn run(self, session: &Session, table: Table) -> Result<(), Failure> {
        let (kind, path) = (&self.kind, self.path.as_deref());
        let path = path.unwrap_or(kind).trim_matches('/');
        // Vault reads most settings from `config` here, and from the top level in `tune`.
        let mut config = self.settings.into_body()?;
        if self.force_no_cache {
            config.insert("force_no_cache".to_owned(), true.into());
        }
        let body = without_nulls(&json!({
            "type": kind,
            "description": config.shift_remove("description"),
            "options": config.shift_remove("options"),
            "local": self.local.then_some(true),
            "seal_wrap": self.seal_wrap.then_some(true),
            "config": config,
        }));
        let request = Request::post(&format!("{}/{path}", table.route), body.into());
        session.call(request).await?;
        let article = if table == SECRETS { "the " } else { "" };
        session.out.success(
            &format!("Enabled: {kind} at {path}/"),
            &format!("Enabled {article}{kind} {} at: {path}/", table.noun),
        )
    }
}

impl Table {
    fn tune_route(self, path: &str, dialect: Dialect) -> String {
        let path = path.trim_matches('/');
        // Policies that were written for Vault's CLI allow this route, also for auth methods.
        if dialect.is_vault() {
            return format!("{}/{}{path}/tune", SECRETS.route, self.prefix);
        }
        format!("{}/{path}/tune", self.route)
    }

    /// Changes the settings of a mount.
    pub(crate) async fn tune(
        self,
        session: &Session,
        path: &str,
        body: Json,
    ) -> Result<(), Failure> {
        session.call(Request::post(&self.tune_route(path, session.dialect()), body)).await?;
        let path = path.trim_matches('/');
        session
            .out
            .success(&format!("Tuned: {path}/"), &format!("Tuned the {} at: {path}/", self.noun))
    }

    async fn remount(self, session: &Session, from: &str, to: &str) -> Result<(), Failure> {
        // A namespace can come before the prefix.
        let [from, to] = [from, to].map(|path| match format!("{}/", path.trim_matches('/')) {
            path if format!("/{path}").contains(&format!("/{}", self.prefix)) => path,
            path => format!("{}{path}", self.prefix),
        });
        let request = Request::post("sys/remount", json!({ "from": from, "to": to }));
        let id = plain_text(&data_of(&session.call(request).await?)["migration_id"]);
        let what = format!("moving {} {from} to {to}, with migration ID {id}", self.noun);
        if session.is_vault() {
            session.out.line(&format!("Started {what}"))?;
        }
        let started = Instant::now();
        let problem = loop {
            let status = session.get(&format!("sys/remount/status/{id}")).await?;
            match status["data"]["migration_info"]["status"].as_str() {
                Some("success") => {
                    let text = format!("Moved: {from} to {to}");
                    return session.out.success(&text, &format!("Finished {what}"));
                }
                Some("failure") => break "failed",
                _ if started.elapsed() > MOVE_TIME_MAX => break "has not finished",
                _ => tokio::time::sleep(MOVE_POLL_PERIOD).await,
            }
        };
        let text = format!("the server {problem} {what}; see its log");
        Err(Failure::new(EXIT_REFUSED, text))
    }
}

impl Settings {
    fn into_body(self) -> Result<Map<String, Json>, Failure> {
        let mut options = input::text_pairs(&self.options, "--option")?;
        options
            .extend(self.version.map(|number| ("version".to_owned(), number.to_string().into())));
        let lockout = without_nulls(&json!({
            "lockout_threshold": self.user_lockout_threshold.map(|count| count.to_string()),
            "lockout_duration": self.user_lockout_duration,
            "lockout_counter_reset_duration": self.user_lockout_counter_reset_duration,
            "lockout_disable": self.user_lockout_disable,
        }));
        let mut body = without_nulls(&json!({
            "description": self.description,
            "default_lease_ttl": self.default_lease_ttl,
            "max_lease_ttl": self.max_lease_ttl,
            "options": options,
            "plugin_version": self.plugin_version,
            "listing_visibility": self.listing_visibility,
            "audit_non_hmac_request_keys": self.audit_non_hmac_request_keys,
            "audit_non_hmac_response_keys": self.audit_non_hmac_response_keys,
            "passthrough_request_headers": self.passthrough_request_headers,
            "allowed_response_headers": self.allowed_response_headers,
            "allowed_managed_keys": self.allowed_managed_keys,
            "token_type": self.token_type,
            "user_lockout_config": lockout,
        }));
        body.retain(|_, value| *value != json!([]) && *value != json!({}));
        Ok(body)
    }
}

async fn list(session: &Session, table: Table, detailed: bool) -> Result<(), Failure> {
    let response = session.call(Request::get(table.route)).await?;
    if session.is_vault() || (detailed && !session.out.is_json()) {
        return vault::listings::mounts(session.out, &data_of(&response), table == AUTH, detailed);
    }
    if session.out.is_json() {
        return session.out.body(response.body.as_ref());
    }
    let row = |(path, mount): (&String, &Json)| {
        let text = |pointer: &str| {
            let value = mount.pointer(pointer).filter(|value| !value.is_null());
            value.map(plain_text).unwrap_or_default()
        };
        let fields = ["/type", "/options/version", "/accessor", "/description"];
        let mut row = vec![path.clone()];
        row.extend(fields.map(text));
        if mount["paused"] == true {
            row[1].push_str(" (paused)");
        }
        row
    };
    let mut rows: Vec<Vec<String>> = response.data().into_iter().flatten().map(row).collect();
    rows.sort();
    let headings = ["Path", "Type", "Version", "Accessor", "Description"];
    session.out.table(&headings, &rows)
}
