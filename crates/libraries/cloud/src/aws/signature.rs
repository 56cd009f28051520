//! AWS's signature of requests, version 4.

use super::Key;
use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use time::OffsetDateTime;
use time::macros::format_description;
use zeroize::Zeroizing;

/// What a signature is valid for.
pub struct Scope<'a> {
    pub region: &'a str,
    pub service: &'a str,
    pub host: &'a str,
    /// The header `X-Amz-Target`; empty for none.
    pub target: &'a str,
    pub time: OffsetDateTime,
}

/// The headers that sign a POST to the path `/`.
#[must_use]
pub fn headers(key: &Key, scope: &Scope<'_>, body: &str) -> Vec<(&'static str, String)> {
    headers_with(key, scope, body, Vec::new())
}

/// Like [`headers`], and also signs and returns `headers`, whose names are in lower case.
#[must_use]
pub fn headers_with(
    key: &Key,
    scope: &Scope<'_>,
    body: &str,
    mut headers: Vec<(&'static str, String)>,
) -> Vec<(&'static str, String)> {
    let body = HEXLOWER.encode(&Sha256::digest(body));
    let form = format_description!("[year][month][day]T[hour][minute][second]Z");
    let time = scope.time.format(form).unwrap_or_default();
    headers.push(("x-amz-date", time.clone()));
    if !key.token.is_empty() {
        headers.push(("x-amz-security-token", String::clone(&key.token)));
    }
    if !scope.target.is_empty() {
        headers.push(("x-amz-target", scope.target.to_owned()));
    }
    let mut signed = vec![("host", scope.host)];
    signed.extend(headers.iter().map(|(name, value)| (*name, value.as_str())));
    signed.sort_unstable();
    let names: Vec<&str> = signed.iter().map(|(name, _)| *name).collect();
    let names = names.join(";");
    let mut request = Zeroizing::new("POST\n/\n\n".to_owned());
    for (name, value) in signed {
        request.push_str(&format!("{name}:{value}\n"));
    }
    request.push_str(&format!("\n{names}\n{body}"));
    let day = time.get(..8).unwrap_or_default();
    let path = format!("{day}/{}/{}/aws4_request", scope.region, scope.service);
    let request = HEXLOWER.encode(&Sha256::digest(request.as_bytes()));
    let signature =
        sign(&key.secret, &path, &format!("AWS4-HMAC-SHA256\n{time}\n{path}\n{request}"));
    let authorization = format!(
        "AWS4-HMAC-SHA256 Credential={}/{path}, SignedHeaders={names}, Signature={signature}",
        key.id
    );
    headers.push(("authorization", authorization));
    headers
}

/// Signs a text with a key that is derived for a day, a region and a service.
fn sign(secret: &str, path: &str, text: &str) -> String {
    let first = Zeroizing::new(format!("AWS4{secret}").into_bytes());
    let key = path.split('/').fold(first, |key, part| mac(&key, part));
    HEXLOWER.encode(&mac(&key, text))
}

fn mac(key: &[u8], text: &str) -> Zeroizing<Vec<u8>> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
    mac.update(text.as_bytes());
    Zeroizing::new(mac.finalize().into_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example in AWS's documentation.
    #[test]
    fn signature_equals_documented_example() {
        let path = "20150830/us-east-1/iam/aws4_request";
        let request = "f536975d06c0309214f805bb90ccff089219ecd68b2577efef23edd43b7e1a59";
        let text = format!("AWS4-HMAC-SHA256\n20150830T123600Z\n{path}\n{request}");
        assert_eq!(
            sign("wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY", path, &text),
            "5d672d79c15b13162d9279b0855cfba6789a8edb4c82c400e06b5924a6f2b5d7"
        );
    }

    /// The request of `vault login -method=aws region=cn-north-1 header_value=here`, version 2.0.1.
    #[test]
    fn signature_equals_that_of_the_go_sdk() {
        let key = Key {
            id: "AKIAEXAMPLE".to_owned(),
            secret: Zeroizing::new("secret".to_owned()),
            token: Zeroizing::new("session".to_owned()),
        };
        let scope = Scope {
            region: "cn-north-1",
            service: "sts",
            host: "sts.cn-north-1.amazonaws.com.cn",
            target: "",
            time: time::macros::datetime!(2026-12-26 16:19:09 UTC),
        };
        let form = "application/x-www-form-urlencoded; charset=utf-8";
        let own = vec![
            ("x-vault-aws-iam-server-id", "here".to_owned()),
            ("content-type", form.to_owned()),
            ("content-length", "43".to_owned()),
        ];
        let body = "Action=GetCallerIdentity&Version=2011-06-15";
        let (_, authorization) = headers_with(&key, &scope, body, own).pop().unwrap();
        let expected = "ea728ebdd0272f381f55210d7cfc1b0ad4e1d5575f968aff722c5689f47a7a96";
        assert!(authorization.ends_with(expected), "{authorization}");
    }
}
