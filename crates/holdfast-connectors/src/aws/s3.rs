//! Files in S3, and in storage with the same interface.
//!
//! A file is sent in parts and does not exist before all of them have arrived. It is read in ranges. So both ways use memory
//! for one part only.

use super::signature::{self, Scope};
use super::{Error, Key, identity, refused, xml};
use crate::http::{self, Request, Response};
use data_encoding::{BASE64, HEXLOWER};
use md5::Md5;
use reqwest::Method;
use reqwest::header::{ACCEPT, ETAG, HeaderName, RANGE};
use sha2::{Digest, Sha256};
use std::fmt::Write as _;
use std::time::{Duration, SystemTime};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use url::Url;

/// Size of all parts but the last. With 10 000 parts, the most that S3 accepts, a file has up to 156 GiB.
pub const PART_BYTES: usize = 16 * 1024 * 1024;
/// Longest time for one part.
const PART_TIME: Duration = Duration::from_secs(120);
/// Attempts for each request, with growing waits.
const ATTEMPTS: u32 = 4;
const RETRY_WAIT: Duration = Duration::from_millis(500);
/// Maximum number of pages of 1,000 objects per S3 listing. A longer listing fails.
const PAGES_MAX: usize = 20_000;

/// A bucket, or a part of it. Has no `Debug`, because it contains a secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Bucket {
    /// The key with which requests are signed; empty for the identity of the process.
    pub key: Key,
    /// The region; empty for `us-east-1`.
    pub region: String,
    /// The bucket's name.
    pub name: String,
    /// The address of the storage; empty for that of AWS.
    pub endpoint: String,
    /// Whether the bucket's name is in the path and not in the host's name. Always so if there is an endpoint.
    pub path_style: bool,
    /// How AWS encrypts the files: `AES256`, `aws:kms`, or as the bucket says if empty.
    pub encryption: String,
    /// The key for `aws:kms`.
    pub kms_key: String,
}

/// A file in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Its whole name.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// When it was written, as the storage says: RFC 3339, in UTC.
    pub modified: String,
}

/// How Object Lock protects a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lock {
    /// Until somebody removes the legal hold.
    LegalHold,
    /// Until this time, in RFC 3339.
    Until(String),
}

/// A file that is being sent.
pub struct Upload<'a> {
    bucket: &'a Bucket,
    name: String,
    id: String,
    /// What S3 calls the parts.
    tags: Vec<String>,
}

/// One request.
struct Call<'a> {
    action: &'static str,
    method: Method,
    /// Name of the file; empty for the bucket.
    name: &'a str,
    query: &'a [(&'a str, &'a str)],
    headers: Vec<(&'static str, String)>,
    body: Vec<u8>,
}

impl<'a> Call<'a> {
    /// Buckets with Object Lock require a checksum, and this one is known to all storage with S3's interface.
    fn with_checked_body(mut self, body: Vec<u8>) -> Self {
        self.headers
            .push(("content-md5", BASE64.encode(&Md5::digest(&body))));
        Self { body, ..self }
    }

    const fn new(action: &'static str, method: Method, name: &'a str) -> Self {
        Self {
            action,
            method,
            name,
            query: &[],
            headers: Vec::new(),
            body: Vec::new(),
        }
    }
}

impl Bucket {
    /// Checks the settings without a request.
    ///
    /// # Errors
    /// When one is not valid.
    pub fn check(&self) -> Result<(), Error> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        if self.name.is_empty() || self.name.len() > 63 || !self.name.bytes().all(is_plain) {
            return Err(Error::Settings("the name of the bucket is not valid"));
        }
        self.url("").map(drop)
    }

    /// Begins a file. Its name consists of letters, digits and `-_./`.
    ///
    /// # Errors
    /// When the storage refuses.
    pub async fn create(&self, name: &str) -> Result<Upload<'_>, Error> {
        let mut call = Call::new("CreateMultipartUpload", Method::POST, name);
        call.query = &[("uploads", "")];
        call.headers = self.encryption_headers();
        let answer = self.call(call).await?;
        let text = String::from_utf8_lossy(&answer.body);
        let id = xml::first(&text, "UploadId");
        Ok(Upload {
            bucket: self,
            name: name.to_owned(),
            id: id.ok_or(Error::Unexpected("CreateMultipartUpload"))?,
            tags: Vec::new(),
        })
    }

    /// Writes a small file with one request, which is not repeated.
    ///
    /// # Errors
    /// When the storage refuses.
    pub async fn put(&self, name: &str, body: Vec<u8>) -> Result<(), Error> {
        let mut call = Call::new("PutObject", Method::PUT, name);
        call.headers = self.encryption_headers();
        self.call_once(&call.with_checked_body(body))
            .await
            .map(drop)
    }

    fn encryption_headers(&self) -> Vec<(&'static str, String)> {
        let mut headers = vec![
            ("x-amz-server-side-encryption", self.encryption.clone()),
            (
                "x-amz-server-side-encryption-aws-kms-key-id",
                self.kms_key.clone(),
            ),
        ];
        headers.retain(|(_, value)| !value.is_empty());
        headers
    }

    /// Reads a part of a file. It is empty after the end.
    ///
    /// # Errors
    /// When the storage refuses.
    pub async fn read(&self, name: &str, from: u64, length: usize) -> Result<Vec<u8>, Error> {
        let mut call = Call::new("GetObject", Method::GET, name);
        let last = from.saturating_add(length as u64).saturating_sub(1);
        call.headers = vec![("range", format!("bytes={from}-{last}"))];
        match self.call(call).await {
            Ok(answer) => Ok(answer.body.to_vec()),
            Err(Error::Refused { status: 416, .. }) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// All files that begin with a prefix, in the order of their names.
    ///
    /// # Errors
    /// When the storage refuses.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Object>, Error> {
        self.list_after(prefix, "", |_| true).await
    }

    /// The same for the names after this one. `goes_on` sees the files so far, and says whether the next page is needed.
    ///
    /// # Errors
    /// When the storage refuses.
    pub async fn list_after(
        &self,
        prefix: &str,
        after: &str,
        mut goes_on: impl FnMut(&[Object]) -> bool,
    ) -> Result<Vec<Object>, Error> {
        let mut all = Vec::new();
        let mut next = String::new();
        for _ in 0..PAGES_MAX {
            let mut query = vec![("list-type", "2"), ("prefix", prefix)];
            if !next.is_empty() {
                query.push(("continuation-token", &next));
            } else if !after.is_empty() {
                query.push(("start-after", after));
            }
            // The signature needs them in order.
            query.sort_unstable();
            let mut call = Call::new("ListObjectsV2", Method::GET, "");
            call.query = &query;
            let answer = self.call(call).await?;
            let text = String::from_utf8_lossy(&answer.body).into_owned();
            all.extend(objects(&text).ok_or(Error::Unexpected("ListObjectsV2"))?);
            match xml::first(&text, "NextContinuationToken") {
                Some(token) if !token.is_empty() && goes_on(&all) => next = token,
                _ => {
                    all.sort_unstable_by(|one: &Object, other| one.name.cmp(&other.name));
                    return Ok(all);
                }
            }
        }
        Err(Error::Limit(
            "more than 20,000 pages of objects have this prefix; use a prefix of its own",
        ))
    }

    /// How Object Lock protects a file now. S3 tells only callers with the permissions `s3:GetObjectRetention` and
    /// `s3:GetObjectLegalHold`.
    ///
    /// # Errors
    /// When the storage refuses.
    pub async fn lock(&self, name: &str) -> Result<Option<Lock>, Error> {
        let answer = match self.call(Call::new("HeadObject", Method::HEAD, name)).await {
            Err(Error::Refused { status: 404, .. }) => return Ok(None),
            answer => answer?,
        };
        let header = |name: &str| answer.headers.get(name).and_then(|text| text.to_str().ok());
        if header("x-amz-object-lock-legal-hold") == Some("ON") {
            return Ok(Some(Lock::LegalHold));
        }
        let Some(until) = header("x-amz-object-lock-retain-until-date") else {
            return Ok(None);
        };
        let time = OffsetDateTime::parse(until, &Rfc3339);
        let time = time.map_err(|_| Error::Unexpected("HeadObject"))?;
        let is_locked = time > OffsetDateTime::from(SystemTime::now());
        Ok(is_locked.then(|| Lock::Until(until.to_owned())))
    }

    /// Deletes a file. Succeeds if there is none. A bucket with versioning only hides the file, even if it is locked.
    ///
    /// # Errors
    /// When the storage refuses.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let call = Call::new("DeleteObject", Method::DELETE, name);
        self.call(call).await.map(drop)
    }

    fn region(&self) -> &str {
        match self.region.as_str() {
            "" => "us-east-1",
            region => region,
        }
    }

    fn url(&self, name: &str) -> Result<Url, Error> {
        let invalid = Error::Settings(
            "the endpoint must be a URL such as https://s3.example.com, without a path; http:// is allowed only on a loopback address",
        );
        let region = self.region();
        let is_letter =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if region.len() > 32 || !region.bytes().all(is_letter) {
            let text = "the region must be one such as eu-west-1";
            return Err(Error::Settings(text));
        }
        // A certificate for all buckets does not cover names with dots.
        let in_path = self.path_style || !self.endpoint.is_empty() || self.name.contains('.');
        let domain = super::region::domain(region);
        let address = match (self.endpoint.as_str(), in_path) {
            ("", true) => format!("https://s3.{region}.{domain}"),
            ("", false) => format!("https://{}.s3.{region}.{domain}", self.name),
            (endpoint, _) => endpoint.to_owned(),
        };
        let mut url = Url::parse(&address)
            .ok()
            .filter(|url| http::is_protected(url.as_str()) && url.path() == "/")
            .ok_or(invalid)?;
        let name = name.split('/').map(encoded).collect::<Vec<_>>().join("/");
        if in_path {
            url.set_path(&format!("/{}/{name}", self.name));
        } else {
            url.set_path(&format!("/{name}"));
        }
        Ok(url)
    }

    /// Sends a request, again after temporary errors. All requests can be repeated, also those without a response.
    async fn call(&self, call: Call<'_>) -> Result<Response, Error> {
        let mut wait = RETRY_WAIT;
        for _ in 1..ATTEMPTS {
            match self.call_once(&call).await {
                Err(why) if why.is_temporary() => tokio::time::sleep(wait).await,
                done => return done,
            }
            wait *= 2;
        }
        self.call_once(&call).await
    }

    async fn call_once(&self, call: &Call<'_>) -> Result<Response, Error> {
        let mut url = self.url(call.name)?;
        let key = identity::signing_key(&self.key, "s3", &url).await?;
        let query: Vec<String> = call
            .query
            .iter()
            .map(|(name, value)| format!("{}={}", encoded(name), encoded(value)))
            .collect();
        let query = query.join("&");
        let host = match (url.host_str().unwrap_or_default(), url.port()) {
            (host, None) => host.to_owned(),
            (host, Some(port)) => format!("{host}:{port}"),
        };
        let scope = Scope {
            region: self.region(),
            service: "s3",
            host: &host,
            target: "",
            time: OffsetDateTime::from(SystemTime::now()),
        };
        let signed = signature::Signed {
            method: call.method.as_str(),
            path: url.path(),
            query: &query,
            headers: &call.headers,
            body: HEXLOWER.encode(&Sha256::digest(&call.body)),
        };
        let headers = signed.headers(&key, &scope);
        if !query.is_empty() {
            url.set_query(Some(&query));
        }
        let mut request = Request::new(call.method.clone(), url)
            .header(ACCEPT, "*/*")
            .without_retries()
            .timeout(PART_TIME)
            .answer_bytes_max(PART_BYTES + 1024);
        for (name, value) in headers {
            let name = match name {
                "range" => RANGE,
                name => HeaderName::from_static(name),
            };
            request = request.header(name, value);
        }
        if !call.body.is_empty() {
            request = request.body("application/octet-stream", call.body.clone());
        }
        let answer = request.send().await?;
        match answer.status {
            200..300 => Ok(answer),
            status => {
                let text = String::from_utf8_lossy(&answer.body);
                Err(refused(call.action, status, &text))
            }
        }
    }
}

impl Upload<'_> {
    /// Sends the next part. All but the last must have [`PART_BYTES`].
    ///
    /// # Errors
    /// When the storage refuses.
    pub async fn add(&mut self, part: Vec<u8>) -> Result<(), Error> {
        let number = (self.tags.len() + 1).to_string();
        let mut call = Call::new("UploadPart", Method::PUT, &self.name);
        let query = [("partNumber", number.as_str()), ("uploadId", &self.id)];
        call.query = &query;
        let answer = self.bucket.call(call.with_checked_body(part)).await?;
        let tag = answer.headers.get(ETAG).and_then(|tag| tag.to_str().ok());
        let tag = tag.ok_or(Error::Unexpected("UploadPart"))?;
        self.tags.push(tag.to_owned());
        Ok(())
    }

    /// Makes the file of all parts.
    ///
    /// # Errors
    /// When the storage refuses.
    pub async fn finish(self) -> Result<(), Error> {
        let mut body = "<CompleteMultipartUpload>".to_owned();
        for (number, tag) in (1..).zip(&self.tags) {
            let tag = tag.replace('"', "&quot;");
            let _infallible = write!(
                body,
                "<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>"
            );
        }
        body.push_str("</CompleteMultipartUpload>");
        let mut call = Call::new("CompleteMultipartUpload", Method::POST, &self.name);
        let query = [("uploadId", self.id.as_str())];
        call.query = &query;
        call.body = body.into_bytes();
        let answer = self.bucket.call(call).await?;
        // An error can have the status 200, because the answer begins before the work ends.
        let text = String::from_utf8_lossy(&answer.body);
        match xml::first(&text, "Code") {
            None => Ok(()),
            Some(_) => Err(refused("CompleteMultipartUpload", 500, &text)),
        }
    }

    /// Deletes the parts.
    ///
    /// # Errors
    /// When the storage refuses.
    pub async fn cancel(self) -> Result<(), Error> {
        let mut call = Call::new("AbortMultipartUpload", Method::DELETE, &self.name);
        let query = [("uploadId", self.id.as_str())];
        call.query = &query;
        self.bucket.call(call).await.map(drop)
    }
}

/// The files on one page of a listing; `None` if it is malformed.
fn objects(page: &str) -> Option<Vec<Object>> {
    let [names, sizes, times] = ["Key", "Size", "LastModified"].map(|name| xml::all(page, name));
    if sizes.len() != names.len() || times.len() != names.len() {
        return None;
    }
    let all = names.into_iter().zip(sizes).zip(times);
    all.map(|((name, size), modified)| {
        Some(Object {
            name,
            bytes: size.parse().ok()?,
            modified,
        })
    })
    .collect()
}

/// Percent-encodes everything but the unreserved characters, as the signature requires.
fn encoded(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            let _infallible = write!(out, "%{byte:02X}");
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::Asker;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// A bucket that answers one request, which ends with `end`, with these headers. The task returns the request.
    async fn answering(
        end: &'static str,
        headers: &'static str,
    ) -> (Bucket, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bucket = Bucket {
            key: Key {
                id: "a".to_owned(),
                secret: "b".to_owned().into(),
                ..Key::default()
            },
            name: "b".to_owned(),
            endpoint: format!("http://{}", listener.local_addr().unwrap()),
            ..Bucket::default()
        };
        let request = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(end.as_bytes()) {
                request.push(stream.read_u8().await.unwrap());
            }
            let answer = format!("HTTP/1.1 200 OK\r\n{headers}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(answer.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        });
        (bucket, request)
    }

    #[tokio::test]
    async fn parts_have_the_checksum_that_object_lock_requires() {
        let (bucket, request) = answering("\r\n\r\nhello", "etag: \"1\"").await;
        let mut upload = Upload {
            bucket: &bucket,
            name: "a b".to_owned(),
            id: "1".to_owned(),
            tags: Vec::new(),
        };
        let added = Asker::process().scope(Box::pin(upload.add(b"hello".to_vec())));
        added.await.unwrap();
        let request = request.await.unwrap();
        for expected in [
            "PUT /b/a%20b?",
            "content-md5: XUFAKrxLKna5cZ2REBfFkg==",
            "SignedHeaders=content-md5;",
        ] {
            assert!(request.contains(expected), "{request}");
        }
    }

    #[tokio::test]
    async fn lock_ends_with_its_retention_period() {
        for (header, expected) in [
            ("x-amz-object-lock-legal-hold: ON", Some(Lock::LegalHold)),
            ("x-amz-object-lock-legal-hold: OFF", None),
            (
                "x-amz-object-lock-retain-until-date: 2999-01-01T00:00:00.000Z",
                Some(Lock::Until("2999-01-01T00:00:00.000Z".to_owned())),
            ),
            (
                "x-amz-object-lock-retain-until-date: 2001-01-01T00:00:00Z",
                None,
            ),
        ] {
            let (bucket, _request) = answering("\r\n\r\n", header).await;
            let lock = Asker::process().scope(Box::pin(bucket.lock("a"))).await;
            assert_eq!(lock, Ok(expected), "{header}");
        }
    }

    #[test]
    fn buckets_have_the_right_address() {
        let bucket = |name: &str, region: &str, endpoint: &str| Bucket {
            name: name.to_owned(),
            region: region.to_owned(),
            endpoint: endpoint.to_owned(),
            ..Bucket::default()
        };
        for (name, region, endpoint, expected) in [
            ("b", "", "", "https://b.s3.us-east-1.amazonaws.com/x/y"),
            (
                "b.c",
                "eu-west-1",
                "",
                "https://s3.eu-west-1.amazonaws.com/b.c/x/y",
            ),
            (
                "b",
                "",
                "http://127.0.0.1:9000",
                "http://127.0.0.1:9000/b/x/y",
            ),
        ] {
            let bucket = bucket(name, region, endpoint);
            bucket.check().unwrap();
            assert_eq!(bucket.url("x/y").unwrap().as_str(), expected);
        }
        for (name, region, endpoint) in [
            ("a/b", "", ""),
            ("", "", ""),
            ("b", "evil.example/", ""),
            ("b", "", "http://s3.example"),
        ] {
            assert!(bucket(name, region, endpoint).check().is_err());
        }
    }
}
