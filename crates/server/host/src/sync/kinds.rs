//! The types of destinations, with their settings.

use super::NAME;
use super::connect::{self, Settings};
use super::google;
use super::names::{Case, Names};
use super::refused_settings::{self, CLOUD, NETWORK};
use holdfast_connectors::secret_store::SecretStore;
use holdfast_contract::{Field, Refusal};
use holdfast_engines::support::fields::{flag, joined, list, secret, text};

/// A type of destinations.
pub(super) struct Kind {
    /// Its name in paths.
    pub(super) name: &'static str,
    pub(super) settings: &'static [Field],
    /// The setting that is a secret. It is never shown.
    pub(super) credential: &'static str,
    /// The settings that say where the copies are. They cannot change while there are copies.
    pub(super) place: &'static [&'static str],
    /// Template for the names of copies.
    pub(super) template: &'static str,
    /// Each key of a secret has a copy of its own, unless `granularity` says otherwise.
    pub(super) by_key: bool,
    pub(super) names: Names,
    pub(super) connect: fn(&Settings<'_>) -> Result<SecretStore, Refusal>,
}

const CA_CERT: Field =
    text("ca_cert", "Trusted CA certificates (PEM); by default those of the operating system.");

/// The fields of all types.
const OPTIONS: [Field; 3] = [
    text(
        "secret_name_template",
        "Template for the names of synced secrets, such as `{{ .MountPath }}/{{ .SecretPath }}`.",
    ),
    text(
        "granularity",
        "`secret-path`: one copy contains all keys of a secret. `secret-key`: each key has a copy of its own.",
    ).one_of(&["secret-path", "secret-key"]),
    list(
        "secrets",
        "The secrets to sync, such as `secret/app/db`. Replaces the current associations.",
    ),
];

const AWS: [Field; 4] = [
    text("region", "Region, such as `eu-west-1`."),
    text(
        "access_key_id",
        "ID of the access key. Without a key, a destination in the root namespace uses the node's AWS identity.",
    ),
    secret("secret_access_key", "The secret of the access key."),
    text("endpoint", "Custom endpoint of AWS Secrets Manager."),
];
const AZURE: [Field; 7] = [
    text("key_vault_uri", "Address of the vault, such as `https://NAME.vault.azure.net`."),
    text("tenant_id", "ID of the tenant."),
    text("client_id", "Client ID of the application, or of one of the node's managed identities."),
    secret(
        "client_secret",
        "Secret of the application. Without one, a destination in the root namespace uses the node's Azure identity.",
    ),
    text("cloud", "`AzurePublicCloud` (default), `AzureUSGovernmentCloud` or `AzureChinaCloud`.")
        .one_of(&["AzurePublicCloud", "AzureUSGovernmentCloud", "AzureChinaCloud"]),
    text("endpoint", "Address that issues tokens in place of the cloud's, for a proxy."),
    CA_CERT,
];
const GOOGLE: [Field; 8] = [
    google::LOCATIONS,
    google::GLOBAL_KEY,
    google::LOCATIONAL_KEYS,
    google::DISABLE_PREVIOUS,
    secret(
        "credentials",
        "The JSON file with a key of the service account. Without it, a destination in the root namespace uses the node's Google identity.",
    ),
    text("project_id", "ID of the project; by default that of the key in `credentials`."),
    text(
        "endpoint",
        "Base URL of all Google APIs in place of `https://SERVICE.googleapis.com`, for a proxy.",
    ),
    CA_CERT,
];
const GITHUB: [Field; 8] = [
    text("repository_owner", "Owner of the repository."),
    text("repository_name", "Name of the repository."),
    text("environment_name", "Environment of the repository; none by default."),
    text("organization_name", "Organization that gets the secrets in place of a repository."),
    text(
        "organization_visibility",
        "Repositories of the organization that see the secrets: `private` (default) or `all`.",
    )
    .one_of(&["private", "all"]),
    secret("access_token", "Token with read and write access to secrets."),
    text("enterprise_url", "Address of GitHub Enterprise Server."),
    CA_CERT,
];
const GITLAB: [Field; 9] = [
    text("url", "Address of GitLab; `https://gitlab.com` by default."),
    text("project", "Path or ID of the project."),
    text("group", "Path or ID of a group in place of a project."),
    text("environment_scope", "Environments that see the variables; all by default."),
    flag(
        "protected",
        "Only pipelines of protected branches and tags see the variables; true by default.",
    ),
    flag(
        "allow_unmasked",
        "Sync values that GitLab cannot mask, which job logs then show: those with white space or fewer than 8 characters.",
    ),
    text("variable_type", "`env_var` (default) or `file`.").one_of(&["env_var", "file"]),
    secret("access_token", "Access token with the scope `api`."),
    CA_CERT,
];
const KUBERNETES: [Field; 4] = [
    text(
        "kubernetes_host",
        "URL of the API server; by default that of the cluster in which this server runs.",
    ),
    text("kubernetes_namespace", "Namespace of the Secrets."),
    secret(
        "service_account_jwt",
        "Token that may get, create, update and delete Secrets; by default that of this server's pod.",
    ),
    CA_CERT,
];

pub(super) static AWS_FIELDS: &[Field] =
    joined![AWS, OPTIONS, [NAME], NETWORK, CLOUD, refused_settings::AWS];
pub(super) static AZURE_FIELDS: &[Field] = joined![AZURE, OPTIONS, [NAME], NETWORK, CLOUD];
pub(super) static GOOGLE_FIELDS: &[Field] =
    joined![GOOGLE, OPTIONS, [NAME], NETWORK, CLOUD, refused_settings::GOOGLE];
pub(super) static GITHUB_FIELDS: &[Field] =
    joined![GITHUB, OPTIONS, [NAME], NETWORK, refused_settings::GITHUB];
pub(super) static GITLAB_FIELDS: &[Field] = joined![GITLAB, OPTIONS, [NAME]];
pub(super) static KUBERNETES_FIELDS: &[Field] = joined![KUBERNETES, OPTIONS, [NAME]];

static KINDS: [Kind; 6] = [
    Kind {
        name: "aws-sm",
        settings: &AWS,
        credential: "secret_access_key",
        place: &["region", "endpoint"],
        template: "vault/{{ .MountAccessor }}/{{ .SecretPath }}",
        by_key: false,
        names: Names { also: "/_+=.@-", other: '_', case: Case::Any, max: 512 },
        connect: connect::aws_sm,
    },
    Kind {
        name: "azure-kv",
        settings: &AZURE,
        credential: "client_secret",
        place: &["key_vault_uri", "endpoint"],
        template: "vault-{{ .MountAccessor }}-{{ .SecretPath }}",
        by_key: false,
        names: Names {
            also: "-",
            other: '-',
            // It ignores case.
            case: Case::Lower,
            max: 127,
        },
        connect: connect::azure_kv,
    },
    Kind {
        name: "gcp-sm",
        settings: &GOOGLE,
        credential: "credentials",
        place: &["project_id", "endpoint"],
        template: "vault-{{ .MountAccessor }}-{{ .SecretPath }}",
        by_key: false,
        names: Names { also: "_-", other: '-', case: Case::Any, max: 255 },
        connect: connect::gcp_sm,
    },
    Kind {
        name: "gh",
        settings: &GITHUB,
        credential: "access_token",
        place: &[
            "repository_owner",
            "repository_name",
            "environment_name",
            "organization_name",
            "enterprise_url",
        ],
        template: "VAULT_{{ .MountAccessor }}_{{ .SecretPath }}_{{ .SecretKey }}",
        by_key: true,
        names: Names { also: "_", other: '_', case: Case::Upper, max: 255 },
        connect: connect::github,
    },
    Kind {
        name: "gitlab",
        settings: &GITLAB,
        credential: "access_token",
        place: &["url", "project", "group", "environment_scope", "variable_type"],
        template: "{{ .SecretPath }}_{{ .SecretKey }}",
        by_key: true,
        names: Names { also: "_", other: '_', case: Case::Upper, max: 255 },
        connect: connect::gitlab,
    },
    Kind {
        name: "k8s",
        settings: &KUBERNETES,
        credential: "service_account_jwt",
        place: &["kubernetes_host", "kubernetes_namespace"],
        template: "{{ .SecretPath }}",
        by_key: false,
        names: Names { also: "-.", other: '-', case: Case::Dns, max: 253 },
        connect: connect::k8s,
    },
];

pub(super) fn find(name: &str) -> Result<&'static Kind, Refusal> {
    let found = KINDS.iter().find(|kind| kind.name == name);
    found.ok_or_else(|| {
        let names = KINDS.each_ref().map(|kind| kind.name).join(", ");
        Refusal::field("type", &format!("must be one of {names}"))
    })
}
