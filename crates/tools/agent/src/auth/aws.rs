//! Logs in with an identity of AWS: the cluster gets a signed request and sends it to AWS, which answers whose it is.

use crate::error::Error;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_cloud::aws::signature::{self, Scope};
use holdfast_cloud::aws::{Chain, Key, region};
use serde_json::{Map, Value as Json, json};
use time::OffsetDateTime;

const BODY: &str = "Action=GetCallerIdentity&Version=2011-06-15";
const FORM: &str = "application/x-www-form-urlencoded; charset=utf-8";

/// The fields of a login with the AWS identity of this process, for `holdfast login`.
pub async fn aws_login(
    role: &str,
    region: &str,
    header_value: Option<&str>,
) -> Result<Json, Error> {
    login(&Chain::of_process(), role, region, header_value, None).await
}

/// The fields of a login. Without `key`, the chain has the credentials. The region `auto` stands
/// for that of the chain's environment.
pub(super) async fn login(
    chain: &Chain,
    role: &str,
    region: &str,
    header_value: Option<&str>,
    key: Option<&Key>,
) -> Result<Json, Error> {
    let invalid = |why: holdfast_cloud::Error| Error::invalid(why.to_string());
    let key = match key {
        Some(key) => key.clone(),
        None => chain.key().await.map_err(invalid)?,
    };
    let region = match region {
        "auto" => chain.region().await.map_err(invalid)?,
        given => Some(given.to_owned()),
    };
    let region = region.as_deref().unwrap_or(region::DEFAULT);
    let host = match region {
        region::DEFAULT => region::GLOBAL_STS.to_owned(),
        other => region::host("sts", other),
    };
    let scope =
        Scope { region, service: "sts", host: &host, target: "", time: OffsetDateTime::now_utc() };
    let mut own = vec![("content-type", FORM.to_owned())];
    own.extend(header_value.map(|value| ("x-vault-aws-iam-server-id", value.to_owned())));
    let mut headers = Map::new();
    headers.insert("host".to_owned(), json!([host]));
    for (name, value) in signature::headers_with(&key, &scope, BODY, own) {
        headers.insert(name.to_owned(), json!([value]));
    }
    Ok(json!({
        "role": role,
        "iam_http_request_method": "POST",
        "iam_request_url": STANDARD.encode(format!("https://{host}/")),
        "iam_request_body": STANDARD.encode(BODY),
        "iam_request_headers": STANDARD.encode(Json::Object(headers).to_string()),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn login_is_signed_for_the_sts_of_its_region() {
        let variables = [
            ("AWS_ACCESS_KEY_ID", "AKIAENV"),
            ("AWS_SECRET_ACCESS_KEY", "canary"),
            ("AWS_REGION", "eu-west-2"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ];
        let chain = Chain::new(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        for (region, signed, host) in [
            ("us-east-1", "us-east-1", "sts.amazonaws.com"),
            ("cn-north-1", "cn-north-1", "sts.cn-north-1.amazonaws.com.cn"),
            ("auto", "eu-west-2", "sts.eu-west-2.amazonaws.com"),
        ] {
            let body = login(&chain, "web", region, Some("here"), None).await.unwrap();
            let decoded = |name: &str| {
                let bytes = STANDARD.decode(body[name].as_str().unwrap());
                String::from_utf8(bytes.unwrap()).unwrap()
            };
            assert_eq!(decoded("iam_request_url"), format!("https://{host}/"));
            let headers = decoded("iam_request_headers");
            let expected = format!(
                "/{signed}/sts/aws4_request, SignedHeaders=content-type;host;x-amz-date;x-vault-aws-iam-server-id,"
            );
            assert!(headers.contains(&expected), "{headers}");
            assert!(!headers.contains("canary"), "{headers}");
        }
    }
}
