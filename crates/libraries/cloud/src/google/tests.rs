//! Tests of the chain. Each has its own variables, in which every source is a double.

use super::Chain;
use crate::{Call, Sent};
use holdfast_doubles::google::{self, APP, Plain, ROOT, SUBJECT_TOKEN};
use serde_json::{Value as Json, json};
use tempfile::TempDir;

const FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

struct Machine {
    double: Plain,
    home: TempDir,
}

impl Machine {
    async fn start() -> Self {
        Self { double: google::start_plain().await, home: tempfile::tempdir().unwrap() }
    }

    /// Returns the path.
    fn write(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// A configuration of workload identity federation, whose subject token is in a file.
    fn federation(&self, subject_token: &str) -> Json {
        let file = self.write(subject_token, &format!("{subject_token}\n"));
        self.double.federation(&file)
    }

    fn chain(&self, variables: &[(&str, &str)]) -> Chain {
        let usual = [
            ("HOME", self.home.path().to_str().unwrap()),
            ("GCE_METADATA_HOST", self.double.host()),
        ];
        let all = usual.iter().chain(variables);
        Chain::new(all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
    }

    fn chain_with(&self, file: &Json) -> Chain {
        self.chain(&[(FILE, self.write("file", &file.to_string()).as_str())])
    }
}

/// The access token and the service account.
async fn identity(chain: &Chain) -> (String, Option<String>) {
    let token = chain.token().await.unwrap();
    assert_eq!(token.domain, "googleapis.com");
    let email = chain.email().await.unwrap();
    (token.secret.as_str().to_owned(), email)
}

#[tokio::test]
async fn first_configured_source_gives_the_token() {
    let machine = Machine::start().await;
    let of = |token: &str, email: Option<&str>| (token.to_owned(), email.map(str::to_owned));
    let chain = machine.chain(&[(FILE, "")]);
    assert_eq!(identity(&chain).await, of("machine-token", Some(APP)));
    assert_eq!(chain.project().await.unwrap().unwrap(), "proj");

    let of_gcloud = ".config/gcloud/application_default_credentials.json";
    machine.write(of_gcloud, &machine.double.key_file);
    let chain = machine.chain(&[]);
    assert_eq!(identity(&chain).await, of("root-token", Some(ROOT)));

    let mut file = machine.federation(SUBJECT_TOKEN);
    let chain = machine.chain_with(&file);
    assert_eq!(identity(&chain).await, of("federated-token", None));
    assert_eq!(chain.project().await, Ok(None));

    let url = &machine.double.url;
    file["service_account_impersonation_url"] =
        json!(format!("{url}/v1/projects/-/serviceAccounts/{APP}:generateAccessToken"));
    file["service_account_impersonation"] = json!({ "token_lifetime_seconds": 600 });
    // The double returns the lifetime as the token.
    let chain = machine.chain_with(&file);
    assert_eq!(identity(&chain).await, of("600s", Some(APP)));
}

#[tokio::test]
async fn file_that_fails_is_not_replaced_by_the_metadata_server() {
    let machine = Machine::start().await;
    let changed = |mut file: Json, name: &str, value: Json| {
        file[name] = value;
        file
    };
    let key: Json = serde_json::from_str(&machine.double.key_file).unwrap();
    let federation = machine.federation(SUBJECT_TOKEN);
    let source = |source: Json| changed(federation.clone(), "credential_source", source);
    for (file, expected) in [
        (json!(["canary"]), "must be JSON"),
        (changed(key.clone(), "private_key", json!("canary")), "RSA"),
        (changed(key, "client_email", json!(APP)), "400: Invalid JWT"),
        (machine.federation("canary"), "400: The token is stale"),
        (source(json!({ "file": "/dev/null/token" })), "cannot read"),
        (source(json!({ "executable": {} })), "not supported"),
    ] {
        let error = machine.chain_with(&file).token().await.err().unwrap().0;
        assert!(error.contains(expected) && error.contains(FILE), "{error}");
        assert!(!error.contains("canary"), "{error}");
    }
    for (variable, expected) in
        [((FILE, "/dev/null/file"), "cannot read"), (("NO_GCE_CHECK", "TRUE"), "NO_GCE_CHECK")]
    {
        let error = machine.chain(&[variable]).token().await.err().unwrap().0;
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(machine.double.count("/computeMetadata/"), 0);
}

#[tokio::test]
async fn concurrent_and_later_callers_share_one_request() {
    let machine = Machine::start().await;
    let chain = machine.chain(&[]);
    let (one, other) = tokio::join!(chain.token(), chain.token());
    assert!(one.is_ok() && other.is_ok() && chain.token().await.is_ok());
    assert_eq!(machine.double.count("/token"), 1);
}

fn name_the_url(call: Call) -> Sent {
    Box::pin(async move { Err(format!("client got {}", call.url)) })
}

#[tokio::test]
async fn given_client_gets_no_request_for_the_metadata_server_or_without_tls() {
    let machine = Machine::start().await;
    let chain = machine.chain(&[]).with_client(name_the_url);
    assert!(chain.token().await.is_ok());
    let mut file = machine.federation(SUBJECT_TOKEN);
    // Nothing connects: the client only returns an error.
    for (url, expected) in [
        ("https://sts.invalid/v1/token", "client got"),
        ("http://sts.invalid/v1/token", "must use HTTPS"),
    ] {
        file["token_url"] = json!(url);
        let chain = machine.chain_with(&file).with_client(name_the_url);
        let error = chain.token().await.err().unwrap().0;
        assert!(error.contains(expected), "{error}");
    }
}
