//! Settings from the variables that the CLIs of Holdfast, Vault and OpenBao read.

use crate::builder::{BuildError, ClientBuilder, address};
use crate::client::Client;
use crate::proxy::HttpProxy;
use crate::sdk_error::{ErrorKind, SdkError};
use crate::text_file::{read_identity, read_text};
use crate::token::Token;
use std::time::Duration;

/// Covers an election after the loss of a region, and a hung node after it.
const DEFAULT_PATIENCE: Duration = Duration::from_secs(30);

impl Client {
    /// A client with the settings of [`ClientBuilder::from_env`].
    pub fn from_env() -> Result<Self, SdkError> {
        ClientBuilder::from_env()?.build().map_err(|error| {
            let names = match error {
                BuildError::Authority => "CACERT, CACERT_BYTES or CAPATH",
                BuildError::Certificate | BuildError::Tpm(_) => "CLIENT_CERT and CLIENT_KEY",
                BuildError::ServerName => "TLS_SERVER_NAME",
                _ => return error.into(),
            };
            SdkError::from(error).about(format_args!("the variables for {names}"))
        })
    }
}

impl ClientBuilder {
    /// Reads `ADDR` (a list with commas), `AGENT_ADDR`, `TOKEN`, `NAMESPACE`, `CACERT`, `CACERT_BYTES`, `CAPATH`,
    /// `CLIENT_CERT`, `CLIENT_KEY`, `TLS_SERVER_NAME`, `SKIP_VERIFY`, `CLIENT_TIMEOUT`, `MAX_RETRIES` and `PROXY_ADDR`,
    /// each with the prefix `HOLDFAST_` or else `VAULT_`. If `BAO_ADDR` gives the address, `BAO_` precedes `VAULT_`.
    ///
    /// Without `PROXY_ADDR`, it uses [`HttpProxy::ambient`]. Without `MAX_RETRIES`, [`Self::patience`] is 30 seconds.
    pub fn from_env() -> Result<Self, SdkError> {
        from_variables(&|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }
}

fn invalid(why: &str) -> SdkError {
    SdkError::new(ErrorKind::Config, why)
}

fn from_variables(env: &dyn Fn(&str) -> Option<String>) -> Result<ClientBuilder, SdkError> {
    let set = |name: &str| {
        env(name).filter(|value| !value.is_empty()).map(|value| (name.to_owned(), value))
    };
    let prefixes: &[&str] = match (set("HOLDFAST_ADDR"), set("BAO_ADDR")) {
        (None, Some(_)) => &["HOLDFAST_", "BAO_", "VAULT_"],
        _ => &["HOLDFAST_", "VAULT_"],
    };
    // As in the CLI, an empty variable hides those with later prefixes.
    let variable = |name: &str| {
        let mut names = prefixes.iter().map(|prefix| format!("{prefix}{name}"));
        set(&names.find(|name| env(name).is_some())?)
    };
    let addresses =
        set("HOLDFAST_ADDR").or_else(|| variable("AGENT_ADDR")).or_else(|| variable("ADDR"));
    let (name, list) = addresses
        .ok_or_else(|| invalid("set HOLDFAST_ADDR or VAULT_ADDR to the addresses of the nodes"))?;
    if let Some(index) = list.split(',').position(|text| address(text).is_none()) {
        return Err(invalid(&format!(
            "entry {} is not of the form https://HOST[:PORT] or unix:///PATH",
            index + 1
        ))
        .about(name));
    }
    let proxy =
        HttpProxy::from_variables(env, prefixes)?.unwrap_or_else(|| HttpProxy::ambient(env));
    let mut builder = Client::builder().addrs(list.split(',')).proxy(proxy);
    if variable("MAX_RETRIES").is_none() {
        builder = builder.patience(DEFAULT_PATIENCE);
    }
    let key = variable("CLIENT_KEY").map(|(_, path)| path);
    let authority =
        ["CACERT", "CACERT_BYTES", "CAPATH"].into_iter().find(|name| variable(name).is_some());
    let others =
        "TOKEN NAMESPACE CLIENT_CERT TLS_SERVER_NAME SKIP_VERIFY CLIENT_TIMEOUT MAX_RETRIES"
            .split(' ');
    for setting in others.chain(authority) {
        if let Some((name, value)) = variable(setting) {
            builder = apply(builder, setting, &value, key.as_deref())
                .map_err(|error| error.about(name))?;
        }
    }
    Ok(builder)
}

fn apply(
    builder: ClientBuilder,
    setting: &str,
    value: &str,
    key: Option<&str>,
) -> Result<ClientBuilder, SdkError> {
    Ok(match setting {
        "TOKEN" => builder.token(Token::new(value)),
        "NAMESPACE" => builder.namespace(value),
        "CACERT" => builder.ca_cert(read_text(value.as_ref())?.as_str()).reload_ca_from(value),
        "CACERT_BYTES" => builder.ca_cert(value),
        "CAPATH" => {
            builder.ca_path(value).map_err(|error| SdkError::new(ErrorKind::Config, error))?
        }
        "CLIENT_CERT" => builder
            .client_cert(read_identity(value.as_ref(), key.unwrap_or(value).as_ref())?)
            .reload_client_cert_from([value, key.unwrap_or(value)]),
        "TLS_SERVER_NAME" => builder.tls_server_name(value),
        "SKIP_VERIFY" => match &*value.to_lowercase() {
            "1" | "t" | "true" => builder.skip_verify(true),
            "0" | "f" | "false" => builder,
            _ => return Err(invalid("must be true or false")),
        },
        "CLIENT_TIMEOUT" => match duration(value)
            .ok_or_else(|| invalid("must be a duration, such as 90 or 1m30s"))?
        {
            Duration::ZERO => builder,
            timeout => builder.timeout(timeout),
        },
        "MAX_RETRIES" => {
            let retries: u32 = value.parse().map_err(|_| invalid("must be a number"))?;
            builder.attempts(retries.saturating_add(1))
        }
        _ => unreachable!("{setting} is not a setting"),
    })
}

/// Seconds, or a duration as Go writes it.
fn duration(text: &str) -> Option<Duration> {
    let mut seconds = 0.0;
    for part in text.replace("ms", "e-3s").split_inclusive(['h', 'm', 's']) {
        let unit = match part.chars().last()? {
            'h' => 3600.0,
            'm' => 60.0,
            _ => 1.0,
        };
        seconds += unit * part.trim_end_matches(['h', 'm', 's']).parse::<f64>().ok()?;
    }
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(variables: &str) -> Result<Client, SdkError> {
        let env = |name: &str| {
            variables
                .split(' ')
                .find_map(|pair| pair.strip_prefix(&format!("{name}=")))
                .map(str::to_owned)
        };
        Ok(from_variables(&env)?.build()?)
    }

    #[test]
    fn variables_have_an_order_and_errors_name_them() {
        let own = client("HOLDFAST_ADDR=http://a,http://b BAO_ADDR=http://c BAO_TOKEN=b VAULT_TOKEN=v VAULT_CLIENT_TIMEOUT=1m500ms").unwrap();
        assert_eq!((own.shared.nodes().addresses.len(), own.token.unwrap().expose()), (2, "v"));
        assert_eq!(own.pools.settings.timeout.as_millis(), 60_500);
        for name in ["ADDR", "CACERT", "SKIP_VERIFY", "CLIENT_TIMEOUT", "MAX_RETRIES", "PROXY_ADDR"]
        {
            let error = client(&format!("VAULT_{name}=no://x VAULT_ADDR=http://a")).err().unwrap();
            assert!(error.to_string().starts_with(&format!("VAULT_{name}: ")), "{error}");
        }
    }
}
