//! Tests of the chain. Each has its own variables, in which STS and the metadata service are a double.

use super::*;
use crate::Sent;
use holdfast_doubles::aws::{self, Aws};
use tempfile::TempDir;

const ROLE: (&str, &str) = ("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/node");
const WEB_TOKEN: (&str, &str) = ("AWS_WEB_IDENTITY_TOKEN_FILE", "$HOME/web");
const CONTAINER: (&str, &str) = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "$URL/v1/credentials");
const CONTAINER_TOKEN: (&str, &str) = ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "$HOME/container");
const PROFILES: &str = "[profile keys]\naws_access_key_id = AKIAFILE\naws_secret_access_key = canary\n\
    [profile half]\naws_secret_access_key = canary\n\
    [profile role]\nrole_arn = other\naws_access_key_id = AKIAFILE\naws_secret_access_key = canary\n\
    [profile program]\ncredential_process = false\n\
    [default]\nregion = eu-west-1\n";

struct Machine {
    aws: Aws,
    home: TempDir,
}

impl Machine {
    async fn start() -> Self {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        for (name, text) in [
            ("web", aws::WEB_TOKEN),
            ("container", aws::CONTAINER_TOKEN),
            ("wrong", "canary"),
            (".aws/config", PROFILES),
        ] {
            std::fs::write(home.path().join(name), format!("{text}\n")).unwrap();
        }
        let aws = aws::start().await;
        Self { aws, home }
    }

    fn chain(&self, variables: &[(&str, &str)]) -> Chain {
        let usual = [
            ("HOME", "$HOME"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "$URL/"),
            ("AWS_ENDPOINT_URL_STS", "$URL"),
        ];
        let home = self.home.path().to_str().unwrap();
        let mut all = Vec::new();
        for (name, value) in usual.iter().chain(variables) {
            let value = value.replace("$HOME", home).replace("$URL", &self.aws.url);
            all.push(((*name).to_owned(), value));
        }
        Chain::new(all)
    }
}

#[tokio::test]
async fn first_configured_source_gives_the_credentials() {
    let machine = Machine::start().await;
    let mut variables = vec![("AWS_ACCESS_KEY_ID", "")];
    for (more, id, token) in [
        (vec![], "ASIAINSTANCE", aws::SESSION_TOKEN),
        (vec![CONTAINER, CONTAINER_TOKEN], "ASIACONTAINER", aws::SESSION_TOKEN),
        (vec![("AWS_PROFILE", "keys")], "AKIAFILE", ""),
        (vec![ROLE, WEB_TOKEN], "ASIAWEB", aws::SESSION_TOKEN),
        (vec![("AWS_ACCESS_KEY_ID", "AKIAENV"), ("AWS_SECRET_ACCESS_KEY", "s")], "AKIAENV", ""),
    ] {
        variables.extend(more);
        let key = machine.chain(&variables).key().await.unwrap();
        assert_eq!((key.id.as_str(), key.token.as_str()), (id, token));
    }
}

#[tokio::test]
async fn source_that_fails_is_not_replaced_by_the_instance_role() {
    let machine = Machine::start().await;
    for (variables, expected) in [
        (vec![("AWS_SECRET_ACCESS_KEY", "canary")], "set both"),
        (vec![ROLE], "set both"),
        (vec![ROLE, (WEB_TOKEN.0, "$HOME/none")], "No such file"),
        (vec![ROLE, (WEB_TOKEN.0, "$HOME/wrong")], "InvalidIdentityToken"),
        (vec![("AWS_SHARED_CREDENTIALS_FILE", "$HOME/none")], "cannot read"),
        (vec![("AWS_PROFILE", "unknown")], "must have aws_access_key_id"),
        (vec![("AWS_PROFILE", "half")], "must have aws_access_key_id"),
        (vec![("AWS_PROFILE", "role")], "has role_arn"),
        (vec![("AWS_PROFILE", "program")], "has credential_process"),
        (vec![CONTAINER, (CONTAINER_TOKEN.0, "$HOME/wrong")], "container"),
        (vec![("AWS_EC2_METADATA_DISABLED", "TRUE")], "AWS_EC2_METADATA_DISABLED"),
    ] {
        let error = machine.chain(&variables).key().await.err().unwrap().0;
        assert!(error.contains(expected), "{variables:?}: {error}");
        assert!(!error.contains("canary"), "{error}");
    }
    assert_eq!(machine.aws.count("/latest/"), 0);
}

#[tokio::test]
async fn concurrent_and_later_callers_share_one_request() {
    let machine = Machine::start().await;
    let chain = machine.chain(&[CONTAINER, CONTAINER_TOKEN]);
    let (one, other) = tokio::join!(chain.key(), chain.key());
    assert!(one.is_ok() && other.is_ok() && chain.key().await.is_ok());
    assert_eq!(machine.aws.count("/v1/credentials"), 1);
}

fn name_the_url(call: Call) -> Sent {
    Box::pin(async move { Err(call.url) })
}

#[tokio::test]
async fn only_sts_is_reached_through_the_given_client() {
    let machine = Machine::start().await;
    let chain = machine.chain(&[ROLE, WEB_TOKEN]);
    let chain = chain.with_client(name_the_url);
    let error = chain.key().await.err().unwrap().0;
    assert!(error.contains(&machine.aws.url), "{error}");
    let chain = machine.chain(&[]).with_client(name_the_url);
    assert_eq!(chain.key().await.unwrap().id, "ASIAINSTANCE");
}

/// Nothing connects: this only computes the URL.
#[test]
fn container_endpoint_needs_tls_unless_it_is_local() {
    let (relative, full) = ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", CONTAINER.0);
    for (name, value, is_accepted) in [
        (relative, "/v2/credentials/id", true),
        (relative, "@agent.example/", false),
        (full, "http://169.254.170.23/v1/credentials", true),
        (full, "http://[fd00:ec2::23]/v1/credentials", true),
        (full, "https://agent.example/", true),
        (full, "http://agent.example/", false),
    ] {
        let chain = Chain::new([(name.to_owned(), value.to_owned())]);
        match sources::container_url(&chain.context) {
            Ok(url) => assert!(is_accepted && url.unwrap().ends_with(value), "{value}"),
            Err(_) => assert!(!is_accepted, "{value}"),
        }
    }
}
