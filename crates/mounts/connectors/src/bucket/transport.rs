//! Signs, sends and repeats the requests to a bucket, both the library's and our own.
//!
//! The library's requests arrive unsigned. They are signed here, because each attempt needs current credentials, and because
//! the signature must cover the checksum that Object Lock requires. So the library never looks for credentials itself.

use super::address::{azure_key, google_key};
use super::{AzureLogin, Bucket, BucketError, PART_BYTES, StorageService, path_of};
use crate::aws::{identity::signing_key, xml};
use crate::google::ServiceAccount;
use crate::http::{self, Request, Response};
use crate::outbound;
use ::http::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, RANGE};
use ::http::{HeaderValue, Method};
use bytes::Bytes;
use data_encoding::BASE64;
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredential};
use object_store::azure::{AzureAuthorizer, AzureCredential, MicrosoftAzureBuilder};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
use std::error::Error;
use std::fmt;
use std::time::Duration;
use url::Url;

/// Time limit of one request to a bucket, which can have a part of 16 MiB.
const REQUEST_TIME: Duration = Duration::from_secs(120);
/// Time after which a request to a bucket is repeated if the store is silent. It doubles with each attempt.
const SILENCE_TIME: Duration = Duration::from_secs(5);
/// Maximum number of attempts for a request to a bucket.
const ATTEMPTS_MAX: u32 = 4;
const RETRY_WAIT: Duration = Duration::from_millis(500);
const MESSAGE_MAX: usize = 300;
const BYTES: &str = "application/octet-stream";

pub(super) trait Store: ObjectStore + MultipartStore {}

impl<T: ObjectStore + MultipartStore> Store for T {}

/// Sends the requests of one operation.
#[derive(Clone)]
pub(super) struct Transport {
    bucket: Bucket,
    action: &'static str,
    attempts: u32,
    silence: Duration,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.action)
    }
}

impl Transport {
    pub(super) fn new(bucket: &Bucket, action: &'static str) -> Self {
        Self { bucket: bucket.clone(), action, attempts: ATTEMPTS_MAX, silence: SILENCE_TIME }
    }

    pub(super) const fn once(mut self) -> Self {
        self.attempts = 1;
        self
    }

    /// For a request whose answer can take long, although it is short.
    pub(super) const fn slow(mut self) -> Self {
        self.silence = REQUEST_TIME;
        self
    }

    /// The library's client for a file, and the path of the file in it.
    pub(super) fn store(&self, name: &str) -> Result<(Box<dyn Store>, Path), BucketError> {
        let (bucket, connector) = (&self.bucket, self.clone());
        let url = bucket.file_url(name)?;
        let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
        let failed = |why| self.cause(&why);
        Ok(match &bucket.service {
            StorageService::S3(_) => {
                // The library refuses `a//b`, which S3 allows and schedules may have. So the folder is part of the endpoint.
                let store = AmazonS3Builder::new()
                    .with_endpoint(url.rsplit_once('/').map_or("", |(folder, _)| folder))
                    .with_virtual_hosted_style_request(true)
                    .with_bucket_name(&bucket.name)
                    .with_access_key_id("")
                    .with_secret_access_key("")
                    .with_skip_signature(true)
                    .with_retry(retry)
                    .with_http_connector(connector);
                let file = name.rsplit('/').next().unwrap_or(name);
                (Box::new(store.build().map_err(failed)?), path_of(file)?)
            }
            StorageService::Azure(account) => {
                let store = MicrosoftAzureBuilder::new()
                    .with_endpoint(bucket.service_url()?)
                    .with_account(&account.name)
                    .with_container_name(&bucket.name)
                    .with_bearer_token_authorization("")
                    .with_skip_signature(true)
                    .with_retry(retry)
                    .with_http_connector(connector);
                (Box::new(store.build().map_err(failed)?), path_of(name)?)
            }
            StorageService::Google(_) => {
                let store = GoogleCloudStorageBuilder::new()
                    .with_base_url(&bucket.service_url()?)
                    .with_bucket_name(&bucket.name)
                    .with_bearer_token("")
                    .with_skip_signature(true)
                    .with_retry(retry)
                    .with_http_connector(connector);
                (Box::new(store.build().map_err(failed)?), path_of(name)?)
            }
        })
    }

    /// The error of the transport within one of the library, if there is one.
    pub(super) fn cause(&self, error: &object_store::Error) -> BucketError {
        let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
        let own = causes.find_map(|cause| cause.downcast_ref::<BucketError>());
        own.cloned().unwrap_or_else(|| self.unexpected(error))
    }

    pub(super) fn unexpected(&self, why: impl ToString) -> BucketError {
        BucketError::Unexpected { action: self.action, why: short(&why.to_string()) }
    }

    /// Sends a request without a body.
    pub(super) async fn ask(&self, method: Method, url: &str) -> Result<Response, BucketError> {
        self.ask_for(method, url, Ok).await
    }

    /// The same, and repeats it also if `parse` finds the answer unexpected.
    pub(super) async fn ask_for<T>(
        &self,
        method: Method,
        url: &str,
        parse: impl Fn(Response) -> Result<T, BucketError>,
    ) -> Result<T, BucketError> {
        let request =
            ::http::Request::builder().method(method).uri(url).body(HttpRequestBody::empty());
        Box::pin(self.repeat(request.or(Err(http::Error::Url))?, parse)).await
    }

    /// All requests to a bucket can be repeated, also those without a response.
    async fn repeat<T>(
        &self,
        request: HttpRequest,
        parse: impl Fn(Response) -> Result<T, BucketError>,
    ) -> Result<T, BucketError> {
        let mut attempt = 1;
        loop {
            let factor = 1 << (attempt - 1);
            let answer = self.exchange(request.clone(), self.silence * factor).await;
            match answer.and_then(&parse) {
                Err(why) if is_temporary(&why) && attempt < self.attempts => {
                    tokio::time::sleep(RETRY_WAIT * factor).await;
                }
                done => return done,
            }
            attempt += 1;
        }
    }

    async fn exchange(
        &self,
        mut signed: HttpRequest,
        silence: Duration,
    ) -> Result<Response, BucketError> {
        Box::pin(self.authorize(&mut signed)).await?;
        let (head, body) = signed.into_parts();
        let mut request = Request::new(head.method.clone(), head.uri.to_string())
            .header(ACCEPT, "*/*")
            .without_retries()
            .timeout(REQUEST_TIME)
            .silence_max(silence)
            .answer_bytes_max(PART_BYTES + 1024);
        if let Some(body) = body.as_bytes().filter(|body| !body.is_empty()) {
            request = request.body(BYTES, body.to_vec());
        }
        for (name, value) in &head.headers {
            request = request.header(name.clone(), value.to_str().or(Err(http::Error::Header))?);
        }
        let answer = request.send().await?;
        // The completion of an upload can fail with status 200, because the answer begins before the work ends.
        let has_error = || xml::first(&String::from_utf8_lossy(&answer.body), "Code").is_some();
        match answer.status {
            200..300 if head.method == Method::POST && has_error() => {
                Err(self.refusal(500, &answer))
            }
            200..300 => Ok(answer),
            status => Err(self.refusal(status, &answer)),
        }
    }

    async fn authorize(&self, request: &mut HttpRequest) -> Result<(), BucketError> {
        let unavailable = |why: &dyn Error| BucketError::Credentials(why.to_string());
        let url = Url::parse(&self.bucket.service_url()?).or(Err(http::Error::Url))?;
        let signed = match &self.bucket.service {
            StorageService::S3(account) => {
                let key =
                    signing_key(&account.key, "s3", &url).await.map_err(|why| unavailable(&why))?;
                let credential = AwsCredential {
                    key_id: key.id,
                    secret_key: key.secret.to_string(),
                    token: Some(key.token.to_string()).filter(|token| !token.is_empty()),
                };
                AwsAuthorizer::new(&credential, "s3", account.region()).try_authorize(request, None)
            }
            StorageService::Azure(account) => {
                let credential = match &account.login {
                    AzureLogin::Key(key) => AzureCredential::AccessKey(azure_key(key)?),
                    AzureLogin::Identity { client_id, only_managed } => {
                        let cloud = self.bucket.azure_cloud(account)?;
                        let token = cloud
                            .storage_token(&url, client_id, *only_managed)
                            .await
                            .map_err(|why| unavailable(&why))?;
                        AzureCredential::BearerToken(token.text.to_string())
                    }
                };
                AzureAuthorizer::new(&credential, &account.name).try_authorize(request)
            }
            StorageService::Google(file) => {
                let account = match file.as_str() {
                    "" => Ok(ServiceAccount {
                        endpoint: self.bucket.endpoint.clone(),
                        ..ServiceAccount::default()
                    }),
                    file => google_key(file)?.account(&self.bucket.endpoint, ""),
                };
                let account = account.map_err(BucketError::Settings)?;
                let token = async { account.client().await?.token().await };
                let token = token.await.map_err(|why| unavailable(&why))?;
                let bearer = header(&format!("Bearer {}", *token.secret))?;
                request.headers_mut().insert(AUTHORIZATION, bearer);
                Ok(())
            }
        };
        signed.or(Err(http::Error::Header.into()))
    }

    fn refusal(&self, status: u16, answer: &Response) -> BucketError {
        let text = String::from_utf8_lossy(&answer.body);
        let in_header = answer.headers.get("x-ms-error-code");
        let code = xml::first(&text, "Code").or_else(|| Some(in_header?.to_str().ok()?.to_owned()));
        let message = match code.as_deref() {
            // This explanation repeats the signed headers, which may contain a token.
            Some("SignatureDoesNotMatch") => Some("the secret key is wrong".to_owned()),
            _ => xml::first(&text, "Message").or_else(|| answer.reason()),
        };
        BucketError::Refused {
            action: self.action,
            status,
            code: code.map_or_else(|| format!("status {status}"), |code| short(&code)),
            message: short(message.as_deref().unwrap_or("it gave no reason")),
        }
    }

    /// Adds what the library leaves out: the headers of S3's encryption, and a checksum that all stores know.
    async fn complete(&self, request: HttpRequest) -> Result<HttpRequest, BucketError> {
        let (mut head, body) = request.into_parts();
        let body = body.collect().await.map_err(|why| self.unexpected(why))?;
        let body = body.to_bytes();
        if matches!(head.method, Method::PUT | Method::POST) {
            head.headers.insert(CONTENT_LENGTH, body.len().into());
            head.headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static(BYTES));
        }
        if head.method == Method::PUT {
            let checksum = header(&BASE64.encode(&Md5::digest(&body)))?;
            head.headers.insert("content-md5", checksum);
        }
        let begins_file = match head.uri.query() {
            None => head.method == Method::PUT,
            Some(query) => query.trim_end_matches('=') == "uploads",
        };
        if let StorageService::S3(account) = &self.bucket.service {
            for (name, value) in [
                ("x-amz-server-side-encryption", &account.encryption),
                ("x-amz-server-side-encryption-aws-kms-key-id", &account.kms_key),
            ] {
                if begins_file && !value.is_empty() {
                    head.headers.insert(name, header(value)?);
                }
            }
        }
        Ok(HttpRequest::from_parts(head, body.into()))
    }

    async fn serve(&self, request: HttpRequest) -> Result<HttpResponse, BucketError> {
        let range = request.headers().get(RANGE);
        let reads_from_start = range.is_some_and(|range| range.as_bytes().starts_with(b"bytes=0-"));
        let mut answer = self.repeat(self.complete(request).await?, Ok).await?;
        let (body, mut status) = (Bytes::from(std::mem::take(&mut *answer.body)), answer.status);
        // Azurite sends an empty range at the end of a file.
        if body.is_empty() && (status == 206 || reads_from_start) {
            return Err(self.refusal(416, &answer));
        }
        // HTTP allows the whole file in answer to a range, but the library does not.
        if reads_from_start && status == 200 {
            let range = header(&format!("bytes 0-{}/{}", body.len() - 1, body.len()))?;
            answer.headers.insert(CONTENT_RANGE, range);
            status = 206;
        }
        // The library requires it also of a chunked answer.
        answer.headers.entry(CONTENT_LENGTH).or_insert_with(|| body.len().into());
        let mut response = HttpResponse::new(body.into());
        *response.status_mut() = status.try_into().map_err(|why| self.unexpected(why))?;
        *response.headers_mut() = answer.headers;
        Ok(response)
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.serve(request).await.map_err(|why| HttpError::new(HttpErrorKind::Unknown, why))
    }
}

/// Whether the same request may succeed later. Each attempt asks for credentials again.
fn is_temporary(error: &BucketError) -> bool {
    match error {
        BucketError::Http(http::Error::Failed { .. }) | BucketError::Unexpected { .. } => true,
        BucketError::Refused { status, code, .. } => {
            matches!(status, 408 | 429 | 500 | 502..)
                || matches!(code.as_str(), "RequestTimeout" | "BadDigest" | "Md5Mismatch")
                || code.starts_with("Throttling")
        }
        _ => false,
    }
}

fn header(text: &str) -> Result<HeaderValue, BucketError> {
    HeaderValue::from_bytes(text.as_bytes()).or(Err(http::Error::Header.into()))
}

/// The first line of a text of the store.
fn short(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default().chars();
    outbound::quote(line.filter(|c| !c.is_control()).take(MESSAGE_MAX).collect())
}
