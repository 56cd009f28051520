//! `--output-curl-string`: a request as a curl command. The command never contains the token.

use crate::cli::Global;
use crate::dialect::Dialect;
use holdfast_client::{Preview, unix_socket};
use url::Url;

/// Curl's options for the connection settings.
pub(crate) fn options(global: &Global) -> Vec<String> {
    let mut options = Vec::new();
    if global.skip_verify {
        options.push("--insecure".to_owned());
    }
    // The URL has the TLS server name in place of the host.
    let address = global.addr.first().and_then(|text| Url::parse(text).ok());
    if let (Some(_), Some(host)) =
        (&global.tls_server_name, address.as_ref().and_then(Url::host_str))
    {
        options.push(format!("--connect-to {}", word(&format!("::{host}:"))));
    }
    let authority = global.ca_cert.as_deref();
    let socket = global.addr.first().and_then(|address| unix_socket(address));
    for (option, path) in [
        ("--cacert", authority.filter(|path| !path.is_dir())),
        ("--capath", authority.filter(|path| path.is_dir())),
        ("--cert", global.client_cert.as_deref()),
        ("--key", global.client_key.as_deref()),
        ("--unix-socket", socket),
    ] {
        options.extend(path.map(|path| format!("{option} {}", word(&path.to_string_lossy()))));
    }
    options
}

/// The command line for a shell.
pub(crate) fn command(options: &[String], request: &Preview, dialect: Dialect) -> String {
    let mut words = vec!["curl".to_owned()];
    words.extend_from_slice(options);
    if request.method != "GET" {
        words.push(format!("-X {}", request.method));
    }
    for (name, value) in &request.headers {
        let name = capitalized(name);
        let is_plain = |text: &str| !text.contains(['"', '$', '`', '\\', '!']);
        let header = match value.as_ref().map(|value| format!("{name}: {value}")) {
            Some(header) if is_plain(&header) => format!("\"{header}\""),
            Some(header) => word(&header),
            None if name == "X-Vault-Mfa" => format!("\"{name}: $VAULT_MFA\""),
            None => format!("\"{name}: $({} print token)\"", dialect.program()),
        };
        words.push(format!("-H {header}"));
    }
    words.extend(request.body.as_ref().map(|body| match body.is_null() {
        true => "--data-binary @-".to_owned(),
        false => format!("-d {}", word(&body.to_string())),
    }));
    words.push(word(&request.url));
    words.join(" ")
}

fn capitalized(name: &str) -> String {
    let before = std::iter::once('-').chain(name.chars());
    let letter = |(before, c): (char, char)| match before {
        '-' => c.to_ascii_uppercase(),
        _ => c,
    };
    before.zip(name.chars()).map(letter).collect()
}

/// One word for a shell.
fn word(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "/:._-%".contains(c)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r#"'"'"'"#))
}
