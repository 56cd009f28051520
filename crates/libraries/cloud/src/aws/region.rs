//! Regions, and the host names of services in each partition of AWS.

/// The region of the global endpoints, and the default one.
pub const DEFAULT: &str = "us-east-1";
/// The global endpoint of STS. It accepts only signatures for [`DEFAULT`].
pub const GLOBAL_STS: &str = "sts.amazonaws.com";

const DOMAIN: &str = "amazonaws.com";

/// The other partitions: the prefix of their regions, their domain, and the region of their IAM.
const PARTITIONS: [(&str, &str, &str); 7] = [
    ("cn-", "amazonaws.com.cn", "cn-north-1"),
    ("eu-isoe-", "cloud.adc-e.uk", "eu-isoe-west-1"),
    ("eusc-", "amazonaws.eu", "eusc-de-east-1"),
    ("us-gov-", DOMAIN, "us-gov-west-1"),
    ("us-iso-", "c2s.ic.gov", "us-iso-east-1"),
    ("us-isob-", "sc2s.sgov.gov", "us-isob-east-1"),
    ("us-isof-", "csp.hci.ic.gov", "us-isof-south-1"),
];

/// The domain of a region's partition, and the region of its IAM.
fn partition(region: &str) -> (&'static str, &'static str) {
    let found = PARTITIONS.into_iter().find(|(prefix, ..)| region.starts_with(*prefix));
    found.map_or((DOMAIN, DEFAULT), |(_, domain, iam)| (domain, iam))
}

/// The domain of a region's services, such as `amazonaws.com`.
#[must_use]
pub fn domain(region: &str) -> &'static str {
    partition(region).0
}

/// The regional endpoint of a service.
#[must_use]
pub fn host(service: &str, region: &str) -> String {
    format!("{service}.{region}.{}", domain(region))
}

/// The endpoint of IAM, of which each partition has one, and the region that it accepts in signatures.
#[must_use]
pub fn iam(region: &str) -> (String, &'static str) {
    let (_, signed) = partition(region);
    let name = match signed {
        DEFAULT => format!("iam.{DOMAIN}"),
        "us-gov-west-1" => format!("iam.us-gov.{DOMAIN}"),
        _ => host("iam", signed),
    };
    (name, signed)
}

/// Whether a text has the form of AWS's regions, such as `eu-west-1`.
#[must_use]
pub fn is_valid(text: &str) -> bool {
    let is_word = |part: &&str| !part.is_empty() && part.bytes().all(|c| c.is_ascii_lowercase());
    let parts: Vec<&str> = text.split('-').collect();
    let Some((number, words @ [area, _, ..])) = parts.split_last() else {
        return false;
    };
    (area.len() == 2 || *area == "eusc")
        && words.iter().all(is_word)
        && matches!(number.as_bytes(), [b'1'..=b'9'])
}

/// Whether AWS itself serves `service` at this host: a global, regional, FIPS, dual-stack or VPC
/// endpoint. Other names in AWS's domains can belong to customers: `sts.s3.amazonaws.com` is a bucket.
#[must_use]
pub fn is_endpoint(service: &str, host: &str) -> bool {
    let is_plain = |c: u8| c.is_ascii_alphanumeric() || b".-_".contains(&c);
    let is_service =
        |label: &&str| *label == service || label.strip_suffix("-fips") == Some(service);
    let labels: Vec<&str> = host.split('.').collect();
    let found = labels.iter().rposition(is_service);
    let Some(at) = found.filter(|_| host.bytes().all(is_plain)) else {
        return false;
    };
    let before = &labels[..at];
    let after = match &labels[at + 1..] {
        ["dualstack", after @ ..] => after,
        after => after,
    };
    match after {
        [region, "vpce", rest @ ..] if is_valid(region) => {
            let has_id = before.last().is_some_and(|id| id.starts_with("vpce-"));
            has_id && rest.join(".") == domain(region)
        }
        // Only S3 has names below its own, those of buckets.
        _ if !before.is_empty() && service != "s3" => false,
        [region, rest @ ..] if is_valid(region) => {
            let rest = rest.join(".");
            rest == domain(region) || rest == "api.aws"
        }
        _ => matches!(after.join(".").as_str(), DOMAIN | "us-gov.amazonaws.com" | "global.api.aws"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values are those of botocore's endpoint rules.
    #[test]
    fn iam_is_signed_for_the_region_of_its_partition() {
        for (region, name, signed) in [
            ("eu-west-1", "iam.amazonaws.com", "us-east-1"),
            ("us-gov-east-1", "iam.us-gov.amazonaws.com", "us-gov-west-1"),
            ("cn-northwest-1", "iam.cn-north-1.amazonaws.com.cn", "cn-north-1"),
            ("eusc-de-east-1", "iam.eusc-de-east-1.amazonaws.eu", "eusc-de-east-1"),
            ("us-iso-west-1", "iam.us-iso-east-1.c2s.ic.gov", "us-iso-east-1"),
            ("us-isob-east-1", "iam.us-isob-east-1.sc2s.sgov.gov", "us-isob-east-1"),
        ] {
            assert_eq!(iam(region), (name.to_owned(), signed));
            assert!(is_endpoint("iam", name), "{name}");
            assert!(is_endpoint("sts", &host("sts", region)), "{region}");
        }
    }

    #[test]
    fn names_of_customers_are_no_endpoints() {
        for (service, name, expected) in [
            ("sts", GLOBAL_STS, true),
            ("sts", "sts-fips.us-east-2.amazonaws.com", true),
            ("sts", "sts.eu-west-1.api.aws", true),
            ("sts", "vpce-0a-b1.sts.eu-west-1.vpce.amazonaws.com", true),
            ("s3", "backups.s3.dualstack.eu-west-1.amazonaws.com", true),
            ("s3", "bucket.vpce-0a-b1.s3.eu-west-1.vpce.amazonaws.com", true),
            ("sts", "kms.eu-west-1.amazonaws.com", false),
            ("sts", "sts.s3.amazonaws.com", false),
            ("sts", "sts.s3-eu-west-1.amazonaws.com", false),
            ("sts", "sts.execute-api.eu-west-1.amazonaws.com", false),
            ("sts", "sts.eu-west-1.elb.amazonaws.com", false),
            ("sts", "sts.vpce-svc-0a.eu-west-1.vpce.amazonaws.com", false),
            ("sts", "other.sts.eu-west-1.amazonaws.com", false),
            ("sts", "sts.eu-west-1.amazonaws.com.cn", false),
            ("sts", "sts.eu-west-1.amazonaws.com.example", false),
            ("sts", "vpce-a/b.sts.eu-west-1.vpce.amazonaws.com", false),
            ("sts", "sts", false),
        ] {
            assert_eq!(is_endpoint(service, name), expected, "{name}");
        }
    }
}
