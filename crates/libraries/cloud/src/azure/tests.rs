//! Tests of the chain. One double on loopback is Entra ID and both managed identity endpoints.

use super::*;
use holdfast_doubles::azure::{self, Azure};
use std::fs;

const MANAGEMENT: &str = "https://management.azure.com";
const APPLICATION: [(&str, &str); 2] =
    [("AZURE_TENANT_ID", "tenant"), ("AZURE_CLIENT_ID", "client")];

fn chain(azure: &Azure, variables: &[(&str, &str)]) -> Chain {
    let doubles = [
        ("AZURE_AUTHORITY_HOST", azure.url.as_str()),
        ("AZURE_POD_IDENTITY_AUTHORITY_HOST", azure.url.as_str()),
    ];
    let all = doubles.iter().chain(variables);
    Chain::new(all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
}

fn management() -> Wanted {
    Wanted { resource: MANAGEMENT.to_owned(), ..Wanted::default() }
}

/// The token, or the error.
async fn text(chain: &Chain, wanted: &Wanted) -> String {
    match chain.token(wanted).await {
        Ok(token) => token.text.to_string(),
        Err(why) => why.to_string(),
    }
}

#[tokio::test]
async fn first_configured_source_is_used() {
    let azure = azure::start().await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    fs::write(&file, format!("{}\n", azure::FEDERATED_TOKEN)).unwrap();
    let endpoint = format!("{}/msi/token", azure.url);
    let all = [
        APPLICATION[0],
        APPLICATION[1],
        ("IDENTITY_ENDPOINT", endpoint.as_str()),
        ("IDENTITY_HEADER", azure::IDENTITY_HEADER),
        ("AZURE_FEDERATED_TOKEN_FILE", file.to_str().unwrap()),
        ("AZURE_CLIENT_SECRET", azure::CLIENT_SECRET),
        (SELECTION, "WorkloadIdentityCredential"),
    ];
    for (count, expected) in [
        (0, "machine"),
        (2, "machine-client"),
        (4, "app-client"),
        (5, "workload-client"),
        (6, "secret-client"),
        (7, "workload-client"),
    ] {
        let found = text(&chain(&azure, &all[..count]), &management()).await;
        assert_eq!(found, format!("management-canary-{expected}"));
    }
    let managed = Wanted { only_managed: true, ..management() };
    let found = text(&chain(&azure, &all[..6]), &managed).await;
    assert_eq!(found, "management-canary-app");
}

#[tokio::test]
async fn broken_source_does_not_fall_back_to_the_machine() {
    let azure = azure::start().await;
    let dir = tempfile::tempdir().unwrap();
    let (expired, missing) = (dir.path().join("expired"), dir.path().join("missing"));
    fs::write(&expired, "canary-expired").unwrap();
    let (expired, missing) = (expired.to_str().unwrap(), missing.to_str().unwrap());
    let secret = ("AZURE_CLIENT_SECRET", "canary-wrong");
    for (more, expected) in [
        (vec![secret], "AADSTS7000215"),
        (vec![secret, ("AZURE_TENANT_ID", "")], "set AZURE_TENANT_ID"),
        (vec![secret, ("AZURE_TENANT_ID", "a/b")], "must be an ID"),
        (vec![secret, ("AZURE_AUTHORITY_HOST", "entra")], "https://"),
        (vec![("AZURE_FEDERATED_TOKEN_FILE", expired)], "AADSTS700024"),
        (vec![("AZURE_FEDERATED_TOKEN_FILE", missing)], "cannot read"),
        (vec![("AZURE_CLIENT_CERTIFICATE_PATH", "a")], "not supported"),
        (vec![("IDENTITY_ENDPOINT", azure.url.as_str())], "Azure Arc"),
        (vec![(SELECTION, "EnvironmentCredential")], "not configured"),
        (vec![(SELECTION, "dev")], "must be prod"),
    ] {
        let variables = [APPLICATION.to_vec(), more].concat();
        let error = text(&chain(&azure, &variables), &management()).await;
        assert!(error.contains(expected), "{error}");
        assert!(!error.contains("canary") && !error.contains('\n'), "{error}");
    }
    let without_machine = chain(&azure, &[(SELECTION, "EnvironmentCredential")]);
    assert!(without_machine.instance().await.is_err());
    assert_eq!(azure.count("/metadata/"), 0);
}

#[tokio::test]
async fn tokens_are_cached_for_each_audience_and_identity() {
    let azure = azure::start().await;
    let chain = chain(&azure, &[]);
    let graph = Wanted { resource: "https://graph.microsoft.com".to_owned(), ..Wanted::default() };
    let by_object = Wanted { object_id: "object".to_owned(), ..management() };
    for _ in 0..2 {
        for (wanted, expected) in [
            (&management(), "management-canary-machine"),
            (&graph, "graph-canary-machine"),
            (&by_object, "management-canary-machine-object"),
        ] {
            assert_eq!(text(&chain, wanted).await, expected);
        }
    }
    assert_eq!(azure.count("/metadata/identity/"), 3);
}

#[tokio::test]
async fn metadata_service_is_asked_again_while_it_is_updated() {
    let azure = azure::start().await;
    azure.fail_next(1);
    let instance = chain(&azure, &[]).instance().await.unwrap();
    assert_eq!([instance.group, instance.name], ["web", "web-1"]);
    assert_eq!(azure.count("/metadata/instance"), 2);
}

#[test]
fn credentials_need_tls_outside_this_machine() {
    assert!(io::is_protected("https://entra.example", &[]));
    assert!(io::is_protected("http://[::1]:1", &[]));
    assert!(!io::is_protected("http://entra.example", &[]));
}
