//! `holdfast app`: sets up an application's secrets, policies, groups and roles.

mod files;

use crate::failure::Failure;
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_team::app::{self, AppInput, AppSpec, Outcome, Role};
use serde_json::{Map, json};
use std::fmt::Write as _;
use std::path::PathBuf;

#[derive(Subcommand)]
pub(crate) enum App {
    Create(Create),
}

/// Create an application: a secret for each environment, and the roles that use them.
///
/// The group NAME-developers edits unprotected environments. In protected ones it sees the key
/// names, and can request the values with `holdfast elevate NAME-ENV`. The group NAME-maintainers
/// edits all environments, and approves these requests. Each environment gets a read-only role
/// NAME-ENV for its service and for CI.
///
/// Run it again to add environments, protection or CI. It never removes anything, and never
/// replaces an object that somebody has changed.
#[derive(Args)]
pub(crate) struct Create {
    /// Name of the application. Its secrets are MOUNT/NAME/ENV.
    name: String,
    /// Environments, such as dev,staging,prod.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    env: Vec<String>,
    /// Environments whose values developers must request.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    protect: Vec<String>,
    /// Path of the KV engine [default: secret].
    #[arg(long, value_name = "PATH")]
    mount: Option<String>,
    /// How services log in: approle (default), kubernetes, or kubernetes:NAMESPACE. With Kubernetes,
    /// the service account has the application's name, and the namespace is `NAME-{env}` by default.
    #[arg(long, value_name = "METHOD")]
    service: Option<String>,
    /// Let CI jobs of github:OWNER/REPOSITORY or gitlab:GROUP/PROJECT read their environment.
    #[arg(long, value_name = "PLATFORM:REPOSITORY")]
    ci: Option<String>,
    /// Let --ci take the place of the application's earlier repository.
    #[arg(long, requires = "ci")]
    replace_ci: bool,
    /// The protected branch whose jobs may read protected environments [default: main].
    #[arg(long, value_name = "BRANCH")]
    ci_branch: Option<String>,
    /// The audience of the jobs' OIDC tokens [default: the server's address].
    #[arg(long, value_name = "URL")]
    ci_audience: Option<String>,
    /// The OIDC issuer of a self-hosted GitLab or GitHub.
    #[arg(long, value_name = "URL")]
    ci_issuer: Option<String>,
    /// Make a group of a single sign-on provider developers, such as oidc:engineering.
    #[arg(long, value_name = "MOUNT:GROUP")]
    developers_from: Option<String>,
    /// Make a group of a single sign-on provider maintainers.
    #[arg(long, value_name = "MOUNT:GROUP")]
    maintainers_from: Option<String>,
    /// Write files for `holdfast apply` to this directory, and leave the server alone.
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,
}

impl App {
    pub(crate) const fn is_offline(&self) -> bool {
        matches!(self, Self::Create(Create { out: Some(_), .. }))
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self::Create(flags) = self;
        let input = AppInput {
            name: flags.name,
            mount: flags.mount.unwrap_or_default(),
            env: flags.env,
            protect: flags.protect,
            service: flags.service.unwrap_or_default(),
            ci: flags.ci.unwrap_or_default(),
            replace_ci: flags.replace_ci,
            ci_branch: flags.ci_branch.unwrap_or_default(),
            ci_audience: flags.ci_audience.unwrap_or_default(),
            ci_issuer: flags.ci_issuer.unwrap_or_default(),
            developers_from: flags.developers_from.unwrap_or_default(),
            maintainers_from: flags.maintainers_from.unwrap_or_default(),
        };
        let address = session.first_address();
        let (spec, outcomes) = match &flags.out {
            Some(dir) => files::write(dir, input, address)?,
            None => app::create(&session.without_wrapping()?, input, address).await?,
        };
        if session.out.is_json() {
            let named = outcomes.iter().map(|(path, it)| (path.clone(), it.name().into()));
            let objects: Map<_, _> = named.collect();
            return session.out.json(&json!({ "application": *spec, "objects": objects }));
        }
        let changed = outcomes.iter().filter(|(_, outcome)| *outcome != Outcome::Unchanged);
        let rows: Vec<_> = changed.map(|(path, it)| vec![path.clone(), it.name().into()]).collect();
        if rows.is_empty() {
            return session.out.line("No differences.");
        }
        session.out.table(&["Object", "Result"], &rows)?;
        session.out.done(&match flags.out {
            Some(dir) => {
                format!("\nReview the files, then run `holdfast apply {}`.", dir.display())
            }
            None => next_steps(&spec, &session.namespace_flag()),
        })
    }
}

fn next_steps(spec: &AppSpec, namespace: &str) -> String {
    let (first, group) = (&spec.env[0], spec.group(Role::Developers));
    let (role, secret) =
        (format!("{}-{first}", spec.name), format!("{}/{}/{first}", spec.mount, spec.name));
    let mut text = format!(
        "\nInvite people:       holdfast user invite NAME --group {group}{namespace}\
         \nImport secrets:      holdfast import env .env --to {secret}{namespace}"
    );
    if spec.service == "approle" {
        let _infallible = write!(
            text,
            "\nA service's login:   holdfast read auth/approle/role/{role}/role-id{namespace}\
             \n                     holdfast write auth/approle/role/{role}/secret-id{namespace}"
        );
    }
    if let Some((platform, _)) = spec.ci() {
        let audience = &spec.ci_audience;
        let _infallible = write!(
            text,
            "\nA CI job logs in at auth/{platform} with a role such as {role}, and the audience {audience}."
        );
    }
    text
}
