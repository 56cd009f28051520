//! The certificates that PKI engines have issued and stored.

use super::expiring::{AT_ONCE, EACH_MAX, Found, Item};
use crate::api::{Ask, Client, Failure, names};
use crate::kit::url;
use crate::text::{When, members_of};
use futures::future::join_all;
use serde_json::Value as Json;
use std::net::IpAddr;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

/// The certificates of all engines that the user sees.
pub(super) async fn all(client: Client<'_>, mounts: &Json) -> Found {
    let mounts: Vec<&String> = members_of(mounts)
        .filter(|(_, about)| about["type"] == "pki")
        .map(|(mount, _)| mount)
        .collect();
    let mut found = Found::default();
    for mount in mounts {
        let (path, what) = (format!("{mount}certs"), format!("the certificates of {mount}"));
        let ask = Ask::new("LIST", &path).query("limit", EACH_MAX);
        let serials = match client.listing(ask).await {
            Ok(listed) => names(&listed),
            Err(failure) => {
                found.lacks(&what, "list", &path, &failure);
                continue;
            }
        };
        found.more |= serials.len() == EACH_MAX;
        for serials in serials.chunks(AT_ONCE) {
            let read = join_all(serials.iter().map(|serial| one(client, mount, serial))).await;
            for item in read {
                match item {
                    Ok(item) => found.items.extend(item),
                    // It was tidied meanwhile.
                    Err(failure) if failure.is_missing() => {}
                    Err(failure) => found.lacks(&what, "read", &format!("{mount}cert/*"), &failure),
                }
            }
        }
    }
    found
}

/// `None` if it was revoked or has expired, so that nobody depends on it.
async fn one(client: Client<'_>, mount: &str, serial: &str) -> Result<Option<Item>, Failure> {
    let data = client.read(&format!("{mount}cert/{serial}")).await?;
    if data["revocation_time"].as_u64().unwrap_or_default() > 0 {
        return Ok(None);
    }
    let about = data["certificate"].as_str().and_then(subject);
    let (name, expires) = about.ok_or_else(|| Failure::invalid("one is not valid X.509"))?;
    let page = [("mount", mount.trim_end_matches('/')), ("serial", serial)];
    Ok((expires.seconds_left() > 0).then(|| Item {
        kind: "certificate",
        name,
        url: url("/ui/admin/pki/certificate", &page),
        detail: format!("{mount} {serial}"),
        expires: Some(expires),
        renewable: String::new(),
        error: String::new(),
    }))
}

/// Whom a certificate is for, and when it expires.
pub(crate) fn subject(pem: &str) -> Option<(String, When)> {
    let (_, pem) = parse_x509_pem(pem.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let expires = When::from_unix(certificate.validity().not_after.timestamp())?;
    let name = certificate.subject().iter_common_name().next();
    let name = name.and_then(|name| name.as_str().ok()).map(str::to_owned);
    let name = name.filter(|name| !name.is_empty()).or_else(|| alternative_name(&certificate));
    Some((name.unwrap_or_else(|| certificate.subject().to_string()), expires))
}

/// The first subject alternative name.
fn alternative_name(certificate: &X509Certificate<'_>) -> Option<String> {
    let names = certificate.subject_alternative_name().ok()??;
    names.value.general_names.iter().find_map(|name| match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text) => {
            Some((*text).to_owned())
        }
        GeneralName::IPAddress(bytes) => {
            let four = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = four.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without a common name, for db.example.com, valid for 100 years.
    const CERTIFICATE: &str = "\
-----BEGIN CERTIFICATE-----
MIIBcjCCARigAwIBAgIUPyFEgDyjMwOnXolms7qGgEEjp8EwCgYIKoZIzj0EAwIw
ADAgFw0yNjEyMjQwOTA5NTZaGA8yMTI2MTEzMDA5MDk1NlowADBZMBMGByqGSM49
AgEGCCqGSM49AwEHA0IABFbpOh1uXU6PF8bGByHj7F8Hs3s1AfpICN8RktL+Lnvg
QMY5tBd5gkAhjNJKxWEJWtuxQV8BpdPggScCXP9yAVWjbjBsMB0GA1UdDgQWBBRD
lz0b5lQHsfxMHJZEKol3gmlZ2jAfBgNVHSMEGDAWgBRDlz0b5lQHsfxMHJZEKol3
gmlZ2jAPBgNVHRMBAf8EBTADAQH/MBkGA1UdEQQSMBCCDmRiLmV4YW1wbGUuY29t
MAoGCCqGSM49BAMCA0gAMEUCIQCDWVI7LEC8KYxvm8t10bREkKwfYy5aIPEJodLN
WQ7F5gIgLscFfpyIZ7hF03UMJ/Lewn5Iu4tqP24yUz3whaWTC0Q=
-----END CERTIFICATE-----
";

    #[test]
    fn name_without_common_name_is_alternative_name() {
        let (name, _) = subject(CERTIFICATE).unwrap();
        assert_eq!(name, "db.example.com");
    }
}
