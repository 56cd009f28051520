//! JWTs with which a process proves its Google identity to somebody else.

use super::Chain;
use crate::{Call, Error};
use http::Method;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use url::form_urlencoded::byte_serialize;
use zeroize::Zeroizing;

/// The variable with which Google's own tools use another endpoint.
const ENDPOINT: &str = "CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS";

impl Chain {
    /// An identity token from the metadata server, which also describes the instance. `account` is
    /// `default` or the email address of the machine's service account.
    pub async fn identity_token(
        &self,
        account: &str,
        audience: &str,
    ) -> Result<Zeroizing<String>, Error> {
        let (account, audience) = (escape(account), escape(audience));
        let path =
            format!("instance/service-accounts/{account}/identity?audience={audience}&format=full");
        self.metadata(&path).await
    }

    /// Lets Google sign claims with a key of a service account.
    ///
    /// # Errors
    /// When there are no credentials, or they lack the role Service Account Token Creator on the account.
    pub async fn sign_jwt(&self, account: &str, claims: &Json) -> Result<Zeroizing<String>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Signed {
            signed_jwt: String,
        }
        let failed = |why: &str| Error(format!("cannot sign a JWT as {account:?}: {why}"));
        let token = self.token().await?;
        let base_url = match self.variable(ENDPOINT) {
            Some(url) => url.trim_end_matches('/').to_owned(),
            None => format!("https://iamcredentials.{}", token.domain),
        };
        let headers = vec![
            (AUTHORIZATION, format!("Bearer {}", token.secret.as_str())),
            (CONTENT_TYPE, "application/json".to_owned()),
        ];
        let body = json!({ "payload": claims.to_string() }).to_string();
        let call = Call {
            method: Method::POST,
            url: format!("{base_url}/v1/projects/-/serviceAccounts/{}:signJwt", escape(account)),
            headers,
            body: body.into_bytes(),
        };
        let http = self.http();
        let body = Zeroizing::new(http.send(call).await.map_err(|why| failed(&why))?);
        let signed = serde_json::from_slice::<Signed>(&body)
            .map_err(|_| failed("Google answered with unexpected data"))?;
        Ok(Zeroizing::new(signed.signed_jwt))
    }
}

fn escape(text: &str) -> String {
    byte_serialize(text.as_bytes()).collect()
}
