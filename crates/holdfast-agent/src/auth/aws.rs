//! Logs in with an identity of AWS: the cluster gets a signed request and sends it to AWS, which answers whose it is.

use crate::config::AwsKeys;
use crate::error::Error;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Map, Value as Json, json};
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;
use time::macros::format_description;
use zeroize::Zeroizing;

const BODY: &str = "Action=GetCallerIdentity&Version=2011-06-15";

/// The fields of a login with the credentials in the environment, for `holdfast login`.
///
/// # Errors
/// When there are no credentials.
pub fn aws_login(role: &str, region: &str, header_value: Option<&str>) -> Result<Json, Error> {
    login(role, region, header_value, None)
}

/// The fields of a login.
pub(super) fn login(
    role: &str,
    region: &str,
    header_value: Option<&str>,
    keys: Option<&AwsKeys>,
) -> Result<Json, Error> {
    let keys = keys.cloned().or_else(of_environment).ok_or_else(|| {
        Error::invalid("there are no AWS credentials: set access_key and secret_key, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
    })?;
    let host = match region {
        "us-east-1" => "sts.amazonaws.com".to_owned(),
        region => format!("sts.{region}.amazonaws.com"),
    };
    let format = format_description!("[year][month][day]T[hour][minute][second]Z");
    let time = OffsetDateTime::now_utc().format(format);
    let time = time.map_err(|_| Error::invalid("the system time is invalid"))?;
    let mut headers = vec![
        (
            "content-type",
            "application/x-www-form-urlencoded; charset=utf-8".to_owned(),
        ),
        ("host", host.clone()),
        ("x-amz-date", time.clone()),
    ];
    if let Some(session) = &keys.session {
        headers.push(("x-amz-security-token", session.to_string()));
    }
    if let Some(value) = header_value {
        headers.push(("x-vault-aws-iam-server-id", value.to_owned()));
    }
    headers.push((
        "authorization",
        authorization(&keys, region, &time, &headers),
    ));
    let headers = headers
        .into_iter()
        .map(|(name, value)| (name.to_owned(), json!([value])));
    Ok(json!({
        "role": role,
        "iam_http_request_method": "POST",
        "iam_request_url": STANDARD.encode(format!("https://{host}/")),
        "iam_request_body": STANDARD.encode(BODY),
        "iam_request_headers": STANDARD.encode(Json::Object(headers.collect::<Map<_, _>>()).to_string()),
    }))
}

fn of_environment() -> Option<AwsKeys> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    Some(AwsKeys {
        id: variable("AWS_ACCESS_KEY_ID")?,
        secret: Zeroizing::new(variable("AWS_SECRET_ACCESS_KEY")?),
        session: variable("AWS_SESSION_TOKEN").map(Zeroizing::new),
    })
}

/// AWS's signature, version 4. The headers are in the order of their names.
fn authorization(keys: &AwsKeys, region: &str, time: &str, headers: &[(&str, String)]) -> String {
    let names: Vec<&str> = headers.iter().map(|(name, _)| *name).collect();
    let names = names.join(";");
    let lines: String = headers
        .iter()
        .map(|(name, value)| format!("{name}:{value}\n"))
        .collect();
    let body = hex::encode(Sha256::digest(BODY));
    let request = hex::encode(Sha256::digest(format!(
        "POST\n/\n\n{lines}\n{names}\n{body}"
    )));
    let scope = format!(
        "{}/{region}/sts/aws4_request",
        time.get(..8).unwrap_or_default()
    );
    let first = Zeroizing::new(format!("AWS4{}", *keys.secret).into_bytes());
    let key = scope.split('/').fold(first, |key, part| mac(&key, part));
    let signature = hex::encode(
        mac(
            &key,
            &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request}"),
        )
        .as_slice(),
    );
    format!(
        "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
        keys.id
    )
}

fn mac(key: &[u8], text: &str) -> Zeroizing<Vec<u8>> {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
    Zeroizing::new(mac.chain_update(text).finalize().into_bytes().to_vec())
}
