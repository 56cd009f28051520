//! Makes the client of a destination from its settings.

use holdfast_connectors::aws;
use holdfast_connectors::azure::{Cloud, Tenant};
use holdfast_connectors::github::Repository;
use holdfast_connectors::gitlab::Variables;
use holdfast_connectors::google::{KeyFile, ServiceAccount};
use holdfast_connectors::http::{is_ca_pem, is_protected};
use holdfast_connectors::kubernetes::{Cluster, Namespace};
use holdfast_connectors::secret_store::SecretStore;
use holdfast_contract::Refusal;
use holdfast_types::NamespaceId;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeMap;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The settings of a destination by name.
pub(super) struct Settings<'a> {
    pub(super) values: &'a BTreeMap<String, String>,
    pub(super) namespace: NamespaceId,
}

impl Settings<'_> {
    fn get(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }

    fn owned(&self, name: &str) -> String {
        self.get(name).to_owned()
    }

    fn secret(&self, name: &str) -> Zeroizing<String> {
        Zeroizing::new(self.owned(name))
    }

    fn required(&self, name: &str) -> Result<&str, Refusal> {
        match self.get(name) {
            "" => Err(Refusal::field(name, "is required")),
            text => Ok(text),
        }
    }

    /// An address to which the credential is sent. Empty if there is none.
    fn address(&self, name: &str) -> Result<&str, Refusal> {
        let url = self.get(name).trim_end_matches('/');
        if url.is_empty() || is_protected(url) && !url.contains(['@', '?', '#']) {
            return Ok(url);
        }
        let text =
            "must be a URL such as https://HOST; plain HTTP is allowed only for loopback addresses";
        Err(Refusal::field(name, text))
    }

    fn ca_pem(&self, name: &str) -> Result<String, Refusal> {
        let pem = self.owned(name);
        if pem.is_empty() || is_ca_pem(&pem) {
            return Ok(pem);
        }
        Err(Refusal::field(name, "must contain certificates in PEM"))
    }

    /// A part of a URL.
    fn part(&self, name: &str) -> String {
        // Names contain dots, hyphens and underscores, which need no encoding.
        let encoded = utf8_percent_encode(self.get(name), NON_ALPHANUMERIC).to_string();
        encoded.replace("%2D", "-").replace("%2E", ".").replace("%5F", "_")
    }
}

pub(super) fn aws_sm(settings: &Settings<'_>) -> Result<SecretStore, Refusal> {
    let key = aws::Key {
        id: settings.owned("access_key_id"),
        secret: settings.secret("secret_access_key"),
        token: Zeroizing::default(),
    };
    // An empty key stands for the node's identity, which only the root namespace may use.
    if key != aws::Key::default() || settings.namespace != NamespaceId::ROOT {
        settings.required("access_key_id")?;
        settings.required("secret_access_key")?;
    }
    Ok(SecretStore::Aws(aws::Secrets {
        key,
        region: settings.required("region")?.to_owned(),
        endpoint: settings.address("endpoint")?.to_owned(),
        prefix: String::new(),
    }))
}

pub(super) fn azure_kv(settings: &Settings<'_>) -> Result<SecretStore, Refusal> {
    settings.required("key_vault_uri")?;
    let cloud = Cloud::named(settings.get("cloud"));
    // An empty secret stands for the node's identity, which only the root namespace may use.
    if !settings.get("client_secret").is_empty() || settings.namespace != NamespaceId::ROOT {
        for name in ["tenant_id", "client_id", "client_secret"] {
            settings.required(name)?;
        }
    } else if !settings.get("endpoint").is_empty() {
        let text = "needs client_secret; the node's identity gets its tokens from the cloud";
        return Err(Refusal::field("endpoint", text));
    }
    let tenant = Tenant {
        id: settings.owned("tenant_id"),
        client_id: settings.owned("client_id"),
        client_secret: settings.secret("client_secret"),
        cloud: cloud.ok_or_else(|| Refusal::field("cloud", "is not known"))?,
        endpoint: settings.address("endpoint")?.to_owned(),
        ca_pem: settings.ca_pem("ca_cert")?,
    };
    let vault = settings.address("key_vault_uri")?.to_owned();
    Ok(SecretStore::Azure { tenant, vault })
}

pub(super) fn gcp_sm(settings: &Settings<'_>) -> Result<SecretStore, Refusal> {
    let (endpoint, ca_pem) = (settings.address("endpoint")?, settings.ca_pem("ca_cert")?);
    // Without a key, the root namespace uses the node's identity.
    let is_of_node =
        settings.get("credentials").is_empty() && settings.namespace == NamespaceId::ROOT;
    let (account, own_project) = if is_of_node {
        let account = ServiceAccount { key: None, endpoint: endpoint.to_owned(), ca_pem };
        (account, settings.required("project_id")?.to_owned())
    } else {
        let invalid = |what| Refusal::field("credentials", what);
        let file = KeyFile::parse(settings.required("credentials")?).map_err(invalid)?;
        let account = file.account(endpoint, &ca_pem).map_err(invalid)?;
        (account, file.project)
    };
    Ok(SecretStore::Google {
        account: Arc::new(account),
        project: match settings.get("project_id") {
            "" => own_project,
            given => given.to_owned(),
        },
        options: super::google::options(settings.values)?,
    })
}

pub(super) fn github(settings: &Settings<'_>) -> Result<SecretStore, Refusal> {
    let base_url = match settings.address("enterprise_url")? {
        "" => "https://api.github.com".to_owned(),
        url => format!("{url}/api/v3"),
    };
    let organization = settings.part("organization_name");
    let (url, visibility) = if organization.is_empty() {
        settings.required("repository_owner")?;
        settings.required("repository_name")?;
        let [owner, name] = ["repository_owner", "repository_name"].map(|name| settings.part(name));
        let inner = match settings.part("environment_name") {
            none if none.is_empty() => "actions".to_owned(),
            environment => format!("environments/{environment}"),
        };
        (format!("{base_url}/repos/{owner}/{name}/{inner}/secrets"), "")
    } else {
        let visibility = match settings.get("organization_visibility") {
            "" | "private" => "private",
            "all" => "all",
            _ => {
                let text = "must be \"private\" or \"all\"";
                return Err(Refusal::field("organization_visibility", text));
            }
        };
        (format!("{base_url}/orgs/{organization}/actions/secrets"), visibility)
    };
    settings.required("access_token")?;
    Ok(SecretStore::GitHub(Repository {
        url,
        token: settings.secret("access_token"),
        visibility: visibility.to_owned(),
        ca_pem: settings.ca_pem("ca_cert")?,
    }))
}

pub(super) fn gitlab(settings: &Settings<'_>) -> Result<SecretStore, Refusal> {
    let base_url = match settings.address("url")? {
        "" => "https://gitlab.com",
        url => url,
    };
    let place = match (settings.part("project"), settings.part("group")) {
        (project, group) if group.is_empty() && !project.is_empty() => {
            format!("projects/{project}")
        }
        (project, group) if project.is_empty() && !group.is_empty() => format!("groups/{group}"),
        _ => return Err(Refusal::field("project", "is required, or else \"group\"")),
    };
    settings.required("access_token")?;
    if !["", "env_var", "file"].contains(&settings.get("variable_type")) {
        let text = "must be \"env_var\" or \"file\"";
        return Err(Refusal::field("variable_type", text));
    }
    Ok(SecretStore::GitLab(Variables {
        url: format!("{base_url}/api/v4/{place}/variables"),
        token: settings.secret("access_token"),
        scope: match settings.get("environment_scope") {
            "" => "*".to_owned(),
            scope => scope.to_owned(),
        },
        is_protected: settings.get("protected") != "false",
        allows_unmasked: settings.get("allow_unmasked") == "true",
        variable_type: settings.owned("variable_type"),
        ca_pem: settings.ca_pem("ca_cert")?,
    }))
}

pub(super) fn k8s(settings: &Settings<'_>) -> Result<SecretStore, Refusal> {
    let namespace = settings.required("kubernetes_namespace")?;
    let is_letter = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if !namespace.chars().all(is_letter) {
        let text = "must be a name of lower-case letters, digits and hyphens";
        return Err(Refusal::field("kubernetes_namespace", text));
    }
    let token = settings.secret("service_account_jwt");
    // Other namespaces belong to tenants, who must not act with the rights of this server.
    let local = settings.namespace == NamespaceId::ROOT;
    if token.is_empty() && !local {
        return Err(Refusal::field("service_account_jwt", "is required"));
    }
    let cluster = Cluster {
        host: match settings.address("kubernetes_host")? {
            "" => "https://kubernetes.default.svc".to_owned(),
            host => host.to_owned(),
        },
        ca_pem: settings.ca_pem("ca_cert")?,
        token,
        local,
    };
    Ok(SecretStore::Kubernetes(Namespace { cluster, name: namespace.to_owned() }))
}
