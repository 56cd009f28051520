//! What the driver says about a volume: the parameters of its `SecretProviderClass`, and the pod. The names are those of Vault's
//! provider.

use crate::connection::Connection;
use holdfast_proto::secrets_store::MountRequest;
use serde::Deserialize;
use serde_json::{Map, Value as Json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Component, Path};
use zeroize::Zeroizing;

/// Maximum number of files per CSI volume.
const OBJECTS_MAX: usize = 500;
/// Maximum number of YAML nodes in a CSI volume's `objects`, after aliases are expanded.
const YAML_VALUES_MAX: usize = 50_000;
/// Maximum size in bytes of the values in a CSI volume's `objects`, after aliases are expanded.
const YAML_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum size in bytes of a CA certificate file for the CSI provider.
const CA_BYTES_MAX: u64 = 1024 * 1024;
const AUTH_MOUNT: &str = "kubernetes";
/// The audience of the driver's token for volumes that name none, as with Vault's provider.
pub(super) const AUDIENCE: &str = "vault";

/// Why the attributes are refused. Names the attribute, never its value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {problem}")]
pub(super) struct Invalid {
    name: &'static str,
    problem: &'static str,
}

const fn invalid(name: &'static str, problem: &'static str) -> Invalid {
    Invalid { name, problem }
}

/// The pod with the volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pod {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) namespace: String,
    pub(super) account: String,
}

/// One file.
#[derive(Debug, PartialEq)]
pub(super) struct Object {
    pub(super) name: String,
    pub(super) path: String,
    pub(super) query: Vec<(String, String)>,
    /// The field; empty for the whole response.
    pub(super) key: String,
    pub(super) writes: bool,
    pub(super) arguments: Map<String, Json>,
    pub(super) encoding: Encoding,
    pub(super) mode: i32,
}

/// How the stored text stands for the content of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Plain,
    Base64,
    Hex,
}

/// Everything that the driver says. There is no `Debug`: it contains a token.
pub(super) struct Attributes {
    pub(super) connection: Connection,
    pub(super) role: String,
    pub(super) auth_mount: String,
    pub(super) audience: String,
    pub(super) pod: Pod,
    /// The token of the pod's service account, if the driver passes one.
    pub(super) token: Option<Zeroizing<String>>,
    pub(super) objects: Vec<Object>,
    pub(super) target: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ObjectText {
    object_name: String,
    secret_path: String,
    #[serde(default)]
    secret_key: String,
    #[serde(default)]
    method: String,
    #[serde(default)]
    secret_args: Option<Map<String, Json>>,
    #[serde(default)]
    encoding: String,
    /// Text, because YAML's versions disagree about what `0600` is.
    #[serde(default)]
    file_permission: Option<String>,
}

#[derive(Deserialize)]
struct Token {
    token: String,
}

impl Attributes {
    pub(super) fn parse(request: &MountRequest, default: &Connection) -> Result<Self, Invalid> {
        let all: BTreeMap<String, String> = serde_json::from_str(&request.attributes)
            .map_err(|_| invalid("attributes", "not a JSON object of texts"))?;
        let text = |name: &str| all.get(name).map_or("", |value| value.trim()).to_owned();
        let role = text("roleName");
        if role.is_empty() {
            return Err(invalid("roleName", "is missing"));
        }
        let mode: i32 = request.permission.parse().unwrap_or(0o644);
        let audience = text("audience");
        let mounts = ["vaultKubernetesMountPath", "vaultAuthMountPath"].map(&text);
        let mount = mounts.into_iter().find(|mount| !mount.is_empty());
        let pod = |name: &str| text(&format!("csi.storage.k8s.io/{name}"));
        let tokens = pod("serviceAccount.tokens");
        let token = if tokens.is_empty() {
            None
        } else {
            let mut tokens = serde_json::from_str::<BTreeMap<String, Token>>(&tokens)
                .map_err(|_| invalid("csi.storage.k8s.io/serviceAccount.tokens", "not valid"))?;
            // The driver lists the token for the API server under the empty audience.
            let token = match audience.as_str() {
                "" => tokens.remove(AUDIENCE).or_else(|| tokens.remove("")),
                named => tokens.remove(named),
            };
            token.map(|found| Zeroizing::new(found.token))
        };
        Ok(Self {
            connection: connection(&text, default)?,
            role,
            auth_mount: mount.unwrap_or_else(|| AUTH_MOUNT.to_owned()),
            audience,
            pod: Pod {
                name: pod("pod.name"),
                uid: pod("pod.uid"),
                namespace: pod("pod.namespace"),
                account: pod("serviceAccount.name"),
            },
            token,
            objects: objects(&text("objects"), mode)?,
            target: request.target_path.clone(),
        })
    }
}

fn connection(text: &dyn Fn(&str) -> String, default: &Connection) -> Result<Connection, Invalid> {
    for name in ["vaultTLSClientCertPath", "vaultTLSServerName", "vaultCADirectory"] {
        if !text(name).is_empty() {
            return Err(invalid(name, "is not supported"));
        }
    }
    let mut connection = default.clone();
    let address = text("vaultAddress");
    if !address.is_empty() {
        let addresses = address.split(',').map(|one| one.trim().to_owned());
        connection.addresses = addresses.collect();
    }
    let namespace = text("vaultNamespace");
    if !namespace.is_empty() {
        connection.namespace = namespace;
    }
    let ca_file = text("vaultCACertPath");
    if !ca_file.is_empty() {
        let pem = read_ca(Path::new(&ca_file))
            .map_err(|_| invalid("vaultCACertPath", "the provider cannot read it"))?;
        (connection.ca_pem, connection.ca_file) = (Some(pem), None);
    }
    match &*text("vaultSkipTLSVerify") {
        "" | "false" => {}
        "true" => connection.skip_verify = true,
        _ => return Err(invalid("vaultSkipTLSVerify", "must be true or false")),
    }
    Ok(connection)
}

/// Anyone who creates a `SecretProviderClass` chooses the path. Devices and pipes can be endless.
fn read_ca(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = std::fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > CA_BYTES_MAX {
        return Err(ErrorKind::InvalidInput.into());
    }
    Ok(holdfast_text::read_pem(path)?.to_vec())
}

fn objects(yaml: &str, mode: i32) -> Result<Vec<Object>, Invalid> {
    let mut options = serde_saphyr::Options::default();
    options.budget = serde_saphyr::budget! {
        max_nodes: YAML_VALUES_MAX,
        max_total_scalar_bytes: YAML_BYTES_MAX,
        max_recorded_anchor_events: 4 * YAML_VALUES_MAX,
        max_recorded_anchor_bytes: YAML_BYTES_MAX,
    };
    // The parser's own message quotes the text, which can contain arguments that are secret.
    let texts: Vec<ObjectText> = serde_saphyr::from_str_with_options(yaml, options).map_err(|_| {
        invalid(
            "objects",
            "must be a YAML list whose entries have objectName, secretPath and, if needed, secretKey, method, secretArgs, \
             encoding and filePermission (at most 50,000 values and 4 MiB after aliases are expanded)",
        )
    })?;
    if texts.is_empty() || texts.len() > OBJECTS_MAX {
        return Err(invalid("objects", "must have 1 to 500 entries"));
    }
    let mut names = BTreeSet::new();
    let objects: Vec<Object> =
        texts.into_iter().map(|text| object(text, mode)).collect::<Result<_, _>>()?;
    if !objects.iter().all(|object| names.insert(&object.name)) {
        return Err(invalid("objectName", "is there twice"));
    }
    Ok(objects)
}

fn object(text: ObjectText, mode: i32) -> Result<Object, Invalid> {
    let is_plain = |component| matches!(component, Component::Normal(_));
    let name = Path::new(&text.object_name);
    if text.object_name.is_empty() || !name.components().all(is_plain) {
        return Err(invalid("objectName", "must be a relative path without `..`"));
    }
    let path = text.secret_path.trim_start_matches('/');
    let path = path.strip_prefix("v1/").unwrap_or(path);
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    if path.is_empty() {
        return Err(invalid("secretPath", "is missing"));
    }
    let mut query: Vec<(String, String)> =
        url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    let mut arguments = text.secret_args.unwrap_or_default();
    let writes = match &*text.method.to_ascii_uppercase() {
        "" | "GET" => false,
        "POST" | "PUT" => true,
        _ => return Err(invalid("method", "must be GET, POST or PUT")),
    };
    if !writes {
        let arguments = std::mem::take(&mut arguments).into_iter();
        query.extend(arguments.map(|(name, value)| match value {
            Json::String(text) => (name, text),
            other => (name, other.to_string()),
        }));
    }
    let encoding = match &*text.encoding.to_ascii_lowercase() {
        "" | "utf-8" => Encoding::Plain,
        "base64" => Encoding::Base64,
        "hex" => Encoding::Hex,
        _ => return Err(invalid("encoding", "must be utf-8, base64 or hex")),
    };
    let mode = match text.file_permission {
        None => mode,
        Some(text) => permission(&text)
            .ok_or_else(|| invalid("filePermission", "must be a mode such as 0600"))?,
    };
    Ok(Object {
        name: text.object_name,
        path: path.to_owned(),
        query,
        key: text.secret_key,
        writes,
        arguments,
        encoding,
        mode,
    })
}

/// A mode as YAML 1.1 or 1.2 write it: `0600`, `0o600` or 384.
fn permission(text: &str) -> Option<i32> {
    let octal = text.strip_prefix("0o").or_else(|| text.strip_prefix('0'));
    let mode = match octal {
        Some("") => 0,
        Some(digits) => i32::from_str_radix(digits, 8).ok()?,
        None => text.parse().ok()?,
    };
    (0..=0o777).contains(&mode).then_some(mode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(attributes: Json) -> Result<Attributes, Invalid> {
        let request = MountRequest {
            attributes: attributes.to_string(),
            permission: "420".to_owned(),
            ..MountRequest::default()
        };
        Attributes::parse(&request, &Connection::default())
    }

    #[test]
    fn attributes_of_vaults_provider_are_understood() {
        let objects = r#"
- objectName: "db/password"
  secretPath: "/v1/secret/data/db?version=2"
  secretKey: "password"
  filePermission: 0600
- objectName: cert
  secretPath: pki/issue/web
  method: PUT
  secretArgs:
    common_name: web.example
    ttl: 24h
  encoding: base64
"#;
        let tokens = json!({ "vault": { "token": "t", "expirationTimestamp": "x" } });
        let parsed = parse(json!({
            "roleName": "app", "vaultAddress": "https://vault:8200", "audience": "vault", "objects": objects,
            "vaultKubernetesMountPath": "k8s", "csi.storage.k8s.io/pod.name": "app-1",
            "csi.storage.k8s.io/serviceAccount.tokens": tokens.to_string(),
        })).ok().unwrap();
        assert_eq!(parsed.connection.addresses, ["https://vault:8200"]);
        assert_eq!((&*parsed.auth_mount, &*parsed.pod.name), ("k8s", "app-1"));
        assert_eq!(parsed.token.unwrap().as_str(), "t");
        let [password, certificate] = &parsed.objects[..] else {
            panic!("two objects");
        };
        assert_eq!(password.path, "secret/data/db");
        assert_eq!(password.query, [("version".to_owned(), "2".to_owned())]);
        assert_eq!((password.mode, certificate.mode), (0o600, 0o644));
        assert!(certificate.writes && certificate.encoding == Encoding::Base64);
        assert_eq!(certificate.arguments["ttl"], "24h");
    }

    #[test]
    fn default_audience_is_vault_and_then_that_of_the_api_server() {
        for (audience, passed, expected) in [
            ("", vec!["vault"], Some("for vault")),
            ("", vec!["", "vault"], Some("for vault")),
            ("", vec!["", "cloud"], Some("for ")),
            ("", vec!["cloud"], None),
            ("holdfast", vec!["", "vault"], None),
        ] {
            let mut tokens = json!({});
            for name in &passed {
                tokens[*name] = json!({ "token": format!("for {name}") });
            }
            let parsed = parse(json!({
                "roleName": "app", "audience": audience, "objects": "[{objectName: a, secretPath: b}]",
                "csi.storage.k8s.io/serviceAccount.tokens": tokens.to_string(),
            }));
            let token = parsed.ok().unwrap().token;
            let token = token.as_ref().map(|token| token.as_str());
            assert_eq!(token, expected, "{audience:?} among {passed:?}");
        }
    }

    #[test]
    fn invalid_attributes_are_named_but_not_quoted() {
        let object = |more: &str| format!("- {{objectName: a, secretPath: b, {more}}}");
        for (attributes, name) in [
            (json!({ "objects": "canary" }), "roleName"),
            (json!({ "roleName": "r", "objects": "canary" }), "objects"),
            (json!({ "roleName": "r", "objects": object("method: canary") }), "method"),
            (
                json!({ "roleName": "r", "objects": object("filePermission: 7777") }),
                "filePermission",
            ),
            (
                json!({ "roleName": "r", "objects": "[{objectName: ../canary, secretPath: b}]" }),
                "objectName",
            ),
            (json!({ "roleName": "r", "vaultSkipTLSVerify": "canary" }), "vaultSkipTLSVerify"),
            (json!({ "roleName": "r", "vaultCACertPath": "/dev/zero" }), "vaultCACertPath"),
        ] {
            let error = parse(attributes).err().unwrap().to_string();
            assert!(error.starts_with(name) && !error.contains("canary"), "{error}");
        }
    }
}
