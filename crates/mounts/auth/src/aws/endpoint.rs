//! Decides where a login's signed request is sent, and with which `Host`.
//!
//! The signature covers the host of the client's URL, which need not be the endpoint: Vault's CLI
//! signs `sts.amazonaws.com` for every region, and clients do not know a VPC endpoint. So the request
//! keeps that host. It must be a name of STS, because a proxy may route by it. The client can choose
//! no more than the region of STS, and only with `use_sts_region_from_client`.

use super::config::Config;
use holdfast_connectors::aws::region::{self, GLOBAL_STS};
use holdfast_connectors::http::is_protected;
use url::Url;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Endpoint {
    pub(super) url: String,
    /// The signed host, if it is not that of `url`.
    pub(super) host: Option<String>,
}

/// The endpoint for a request that is signed for a URL and a region. The error is a text for the client.
pub(super) fn choose(
    config: &Config,
    signed_url: &str,
    signed_region: &str,
) -> Result<Endpoint, &'static str> {
    let signed = Url::parse(signed_url).map_err(|_| "iam_request_url is invalid")?;
    let host = signed.host_str().unwrap_or_default();
    let is_signed = |url: &str| Url::parse(url).is_ok_and(|url| url == signed);
    let is_sts = region::is_endpoint("sts", host) && is_signed(&format!("https://{host}/"));
    let configured = config.endpoint();
    let is_configured = is_signed(&configured);
    if !is_sts && !is_configured {
        return Err(
            "iam_request_url must be an endpoint of AWS STS, or the configured one; unlike Vault, Holdfast accepts no other host: set sts_endpoint in config/client",
        );
    }
    let url = if config.use_sts_region_from_client && (!is_configured || host == GLOBAL_STS) {
        of_region(host, signed_region)?
    } else if config.sts_endpoint.is_empty() && signed_region != config.region() {
        return Err(
            "the request is signed for another region than this auth method uses; sign it for sts_region (us-east-1 by default), or set use_sts_region_from_client in config/client",
        );
    } else {
        configured
    };
    if !is_protected(&url) {
        return Err("the sts_endpoint of this auth method must use HTTPS");
    }
    let host = (!is_signed(&url)).then(|| host.to_owned());
    Ok(Endpoint { url, host })
}

fn of_region(signed_host: &str, name: &str) -> Result<String, &'static str> {
    if !region::is_valid(name) {
        return Err("the Authorization header must name a region of AWS, such as eu-west-1");
    }
    if signed_host == GLOBAL_STS && name == region::DEFAULT {
        return Ok(format!("https://{GLOBAL_STS}/"));
    }
    Ok(format!("https://{}/", region::host("sts", name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GLOBAL: &str = "https://sts.amazonaws.com/";
    const IRELAND: &str = "https://sts.eu-west-1.amazonaws.com/";
    const BEIJING: &str = "https://sts.cn-north-1.amazonaws.com.cn/";
    const PRIVATE: &str = "https://sts.internal.example/";

    fn config(endpoint: &str, region: &str, from_client: bool) -> Config {
        let mut config = Config::default();
        endpoint.clone_into(&mut config.sts_endpoint);
        region.clone_into(&mut config.sts_region);
        config.use_sts_region_from_client = from_client;
        config
    }

    #[test]
    fn request_keeps_its_signed_host_at_another_endpoint() {
        let global = Some(GLOBAL_STS);
        for (config, signed, region, url, host) in [
            (config("", "", false), GLOBAL, "us-east-1", GLOBAL, None),
            (config("", "eu-west-1", false), GLOBAL, "eu-west-1", IRELAND, global),
            (config("", "cn-north-1", false), BEIJING, "cn-north-1", BEIJING, None),
            (config(PRIVATE, "", false), GLOBAL, "eu-west-1", PRIVATE, global),
            (config(PRIVATE, "", true), PRIVATE, "eu-west-1", PRIVATE, None),
            (config(PRIVATE, "", true), IRELAND, "eu-west-1", IRELAND, None),
            (config("", "", true), GLOBAL, "eu-west-1", IRELAND, global),
            (config("", "", true), GLOBAL, "us-east-1", GLOBAL, None),
            (config("", "", true), BEIJING, "cn-north-1", BEIJING, None),
        ] {
            let chosen = choose(&config, signed, region).unwrap();
            assert_eq!((chosen.url.as_str(), chosen.host.as_deref()), (url, host));
        }
        let refusal = choose(&config("", "", false), GLOBAL, "eu-west-1").unwrap_err();
        assert!(refusal.contains("use_sts_region_from_client"), "{refusal}");
    }

    #[test]
    fn clients_choose_only_among_the_endpoints_of_sts() {
        for url in [
            "http://sts.eu-west-1.amazonaws.com/",
            "https://sts.s3.amazonaws.com/",
            "https://sts.s3-eu-west-1.amazonaws.com/",
            "https://sts.eu-west-1.amazonaws.com.example/",
            "https://sts.eu-west-1.amazonaws.com@example/",
            "https://sts.eu-west-1.amazonaws.com:8443/",
            "https://sts.eu-west-1.amazonaws.com/other",
            "https://sts.eu-west-1.amazonaws.com/?Action=x",
        ] {
            for from_client in [false, true] {
                let chosen = choose(&config(PRIVATE, "", from_client), url, "eu-west-1");
                assert!(chosen.is_err(), "{url}");
            }
        }
        for region in ["", "s3", "s3-eu-west-1", "example#", "eu-west-1.elb"] {
            assert!(choose(&config("", "", true), GLOBAL, region).is_err(), "{region}");
        }
    }
}
