//! One bucket with versioning, named `backups`, behind the APIs of S3 and of Google Cloud Storage.
//!
//! As Google, it checks the bearer token and requires `Content-Length`. It checks no signature of S3.

use crate::loopback;
use serde_json::json;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use url::Url;

const TOKEN: &str = "token-of-the-bucket";
const TIME: &str = "2027-01-01T00:00:00.000Z";
const FILE_HEADERS: &str = "ETag: \"1\"\r\nLast-Modified: Fri, 01 Jan 2027 00:00:00 GMT\r\n";

/// A request to the bucket.
#[derive(Clone, Debug)]
pub struct BucketRequest {
    pub method: String,
    /// The decoded name of the file; empty for a listing.
    pub name: String,
    pub query: BTreeMap<String, String>,
    /// With names in lower case.
    pub headers: BTreeMap<String, String>,
}

/// May answer in place of the bucket, with a status and a body. Status 0 never answers.
pub type BucketFault = Box<dyn FnMut(&BucketRequest) -> Option<(u16, String)> + Send>;

pub type FillerName = Box<dyn Fn(usize) -> String + Send>;

#[derive(Default)]
pub struct BucketState {
    /// The versions of each file, oldest first. `None` is a delete marker.
    pub files: BTreeMap<String, Vec<Option<Vec<u8>>>>,
    /// The number of further files that only listings have, and their names in order.
    pub filler: Option<(usize, FillerName)>,
    pub uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    pub requests: Vec<BucketRequest>,
    pub fault: Option<BucketFault>,
    /// The number of names on a page.
    pub page: usize,
    is_google: bool,
}

#[derive(Clone)]
pub struct BucketDouble {
    pub url: String,
    state: Arc<Mutex<BucketState>>,
}

impl BucketDouble {
    pub async fn s3() -> Self {
        Self::start(false).await
    }

    pub async fn google() -> Self {
        Self::start(true).await
    }

    /// The same bucket at another address.
    pub async fn alias(&self) -> Self {
        Self::listen(Arc::clone(&self.state)).await
    }

    async fn start(is_google: bool) -> Self {
        Self::listen(Arc::new(Mutex::new(BucketState {
            page: 1000,
            is_google,
            ..BucketState::default()
        })))
        .await
    }

    async fn listen(state: Arc<Mutex<BucketState>>) -> Self {
        let (listener, address) = loopback::listen().await;
        let double = Self { url: format!("http://{address}"), state };
        let own = double.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(own.clone().serve(BufReader::new(stream)));
            }
        });
        double
    }

    pub fn state(&self) -> MutexGuard<'_, BucketState> {
        self.state.lock().unwrap()
    }

    /// The JSON key of a service account whose tokens come from this double.
    #[must_use]
    pub fn key_file(&self) -> String {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
        let file = json!({
            "type": "service_account", "project_id": "proj", "private_key_id": "1", "private_key": key.serialize_pem(),
            "client_email": "backup@proj.iam.gserviceaccount.com", "token_uri": format!("{}/token", self.url),
        });
        file.to_string()
    }

    async fn serve(self, mut stream: BufReader<TcpStream>) -> Option<()> {
        loop {
            let (mut first, mut headers) = (String::new(), BTreeMap::new());
            stream.read_line(&mut first).await.ok()?;
            while let mut line = String::new()
                && stream.read_line(&mut line).await.is_ok()
                && let Some((name, value)) = line.split_once(':')
            {
                headers.insert(name.to_lowercase(), value.trim().to_owned());
            }
            let (method, target) = first.rsplit_once(' ')?.0.split_once(' ')?;
            let url = Url::parse(&format!("{}{target}", self.url)).ok()?;
            let mut body =
                vec![
                    0;
                    headers.get("content-length").map_or(Some(0), |length| length.parse().ok())?
                ];
            stream.read_exact(&mut body).await.ok()?;
            let encoded = format!("path={}", url.path().replace('+', "%2B"));
            let path = url::form_urlencoded::parse(encoded.as_bytes()).next()?.1;
            let request = BucketRequest {
                method: method.to_owned(),
                name: path.strip_prefix("/backups/").unwrap_or_default().to_owned(),
                query: url.query_pairs().into_owned().collect(),
                headers,
            };
            let (status, headers, body) = self.state().answer(&path, request, body);
            if status == 0 {
                std::future::pending::<()>().await;
            }
            let head =
                format!("HTTP/1.1 {status} x\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
            let body = if method == "HEAD" { &[][..] } else { &body };
            stream.write_all(&[head.as_bytes(), body].concat()).await.ok()?;
        }
    }
}

/// The body of an error.
#[must_use]
pub fn error(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Message>refused</Message></Error>")
}

impl BucketState {
    /// Adds a version; `None` deletes the file.
    pub fn write(&mut self, name: &str, content: Option<Vec<u8>>) {
        self.files.entry(name.to_owned()).or_default().push(content);
    }

    /// The files that are not deleted and end so.
    #[must_use]
    pub fn names(&self, end: &str) -> Vec<String> {
        let live = self.files.iter().filter(|(name, versions)| {
            name.ends_with(end) && matches!(versions.last(), Some(Some(_)))
        });
        live.map(|(name, _)| name.clone()).collect()
    }

    fn answer(
        &mut self,
        path: &str,
        request: BucketRequest,
        body: Vec<u8>,
    ) -> (u16, String, Vec<u8>) {
        let plain = |status, text: String| (status, FILE_HEADERS.to_owned(), text.into_bytes());
        if path == "/token" {
            return plain(200, json!({ "access_token": TOKEN, "expires_in": 3600 }).to_string());
        }
        self.requests.push(request.clone());
        if let Some((status, text)) = self.fault.as_mut().and_then(|fault| fault(&request)) {
            return plain(status, text);
        }
        let (name, upload) = (&request.name, request.query.get("uploadId"));
        let is_authorized =
            request.headers.get("authorization") == Some(&format!("Bearer {TOKEN}"));
        match (request.method.as_str(), upload) {
            _ if self.is_google && !is_authorized => plain(401, error("AuthenticationRequired")),
            ("PUT" | "POST", _)
                if self.is_google && !request.headers.contains_key("content-length") =>
            {
                plain(411, String::new())
            }
            ("GET", _)
                if path.trim_end_matches('/')
                    == if self.is_google { "/storage/v1/b/backups/o" } else { "/backups" } =>
            {
                plain(200, self.list(&request.query))
            }
            _ if name.is_empty() => plain(404, error("NoSuchBucket")),
            ("GET" | "HEAD", _) => self.read(&request),
            ("POST", None) => {
                let id = self.requests.len().to_string();
                self.uploads.insert(id.clone(), BTreeMap::new());
                plain(
                    200,
                    format!(
                        "<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"
                    ),
                )
            }
            (_, Some(id)) if !self.uploads.contains_key(id) => plain(404, error("NoSuchUpload")),
            ("PUT", Some(id)) => {
                self.uploads
                    .get_mut(id)
                    .unwrap()
                    .insert(request.query["partNumber"].parse().unwrap(), body);
                plain(200, String::new())
            }
            (method, Some(id)) => {
                let parts = self.uploads.remove(id).unwrap();
                if method == "POST" {
                    self.write(name, Some(Vec::from_iter(parts.into_values()).concat()));
                }
                plain(
                    200,
                    "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>"
                        .to_owned(),
                )
            }
            (method, None) => {
                self.write(name, (method == "PUT").then_some(body));
                plain(200, String::new())
            }
        }
    }

    fn read(&self, request: &BucketRequest) -> (u16, String, Vec<u8>) {
        let id = request.query.get(if self.is_google { "generation" } else { "versionId" });
        let versions = self.files.get(&request.name).map_or(&[][..], Vec::as_slice);
        let version =
            id.map_or_else(|| versions.last(), |id| versions.get(id.parse::<usize>().unwrap()));
        let Some(Some(file)) = version else {
            return (404, String::new(), error("NoSuchKey").into());
        };
        let Some((first, last)) =
            request.headers.get("range").and_then(|range| range["bytes=".len()..].split_once('-'))
        else {
            return (200, FILE_HEADERS.to_owned(), file.clone());
        };
        let (first, end) =
            (first.parse().unwrap(), file.len().min(last.parse::<usize>().unwrap() + 1));
        if first >= end {
            return (416, String::new(), error("InvalidRange").into());
        }
        let headers =
            format!("{FILE_HEADERS}Content-Range: bytes {first}-{}/{}\r\n", end - 1, file.len());
        (206, headers, file[first..end].to_vec())
    }

    /// The next name, with the deleted files only if `all` is set.
    fn next(&self, after: &str, all: bool) -> Option<String> {
        let mut files = self.files.range::<str, _>((Excluded(after), Unbounded));
        let real = files.find(|(_, versions)| all || matches!(versions.last(), Some(Some(_))));
        let filler = self.filler.as_ref().and_then(|(count, name)| {
            let (mut low, mut high) = (0, *count);
            while low < high {
                let middle = low.midpoint(high);
                (low, high) =
                    if name(middle).as_str() > after { (low, middle) } else { (middle + 1, high) };
            }
            (low < *count).then(|| name(low))
        });
        real.map(|(name, _)| name.clone()).into_iter().chain(filler).min()
    }

    /// The names on a page, and the token of the next one.
    fn page(&self, query: &BTreeMap<String, String>) -> (Vec<String>, Option<String>) {
        let (prefix, all) =
            (query.get("prefix").cloned().unwrap_or_default(), query.contains_key("versions"));
        let starts =
            ["pageToken", "continuation-token", "key-marker", "start-after", "startOffset"];
        let start = starts.iter().find_map(|name| query.get(*name)).cloned().unwrap_or_default();
        // Just before the prefix, which can be a name itself.
        let before_prefix = prefix.char_indices().last().map_or_else(String::new, |(at, last)| {
            format!(
                "{}{}{}",
                &prefix[..at],
                char::from_u32(u32::from(last) - 1).unwrap(),
                char::MAX
            )
        });
        let (mut after, mut names) = (start.max(before_prefix), Vec::new());
        let next = |after: &str| self.next(after, all).filter(|name| name.starts_with(&prefix));
        while let Some(name) = next(&after).filter(|_| names.len() < self.page) {
            let slash = name[prefix.len()..].find('/').filter(|_| query.contains_key("delimiter"));
            let name = slash.map_or(name.as_str(), |at| &name[..=prefix.len() + at]);
            after = format!("{name}{}", slash.map_or("", |_| "~~"));
            names.push(name.to_owned());
        }
        (names, next(&after).map(|_| after))
    }

    fn list(&self, query: &BTreeMap<String, String>) -> String {
        let ((names, token), all) = (self.page(query), query.contains_key("versions"));
        let (folders, files): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| name.ends_with('/'));
        let empty = vec![Some(Vec::new())];
        let versions = files.iter().flat_map(|name| {
            let versions = self.files.get(name).unwrap_or(&empty);
            let each = versions.iter().enumerate().filter_map(move |(id, file)| {
                Some((name, id, file.as_ref()?.len(), id + 1 == versions.len()))
            });
            each.filter(|(.., is_current)| all || *is_current)
        });
        if self.is_google {
            let items = Vec::from_iter(versions.map(|(name, id, size, is_current)| {
                json!({ "name": name, "size": size.to_string(), "generation": id.to_string(), "timeCreated": TIME, "timeDeleted": (!is_current).then_some(TIME) })
            }));
            return json!({ "kind": "storage#objects", "items": items, "prefixes": folders, "nextPageToken": token }).to_string();
        }
        let (root, item, marker) = match all {
            true => ("ListVersionsResult", "Version", "NextKeyMarker"),
            false => ("ListBucketResult", "Contents", "NextContinuationToken"),
        };
        let items = versions.map(|(name, id, size, is_current)| {
            format!("<{item}><Key>{name}</Key><VersionId>{id}</VersionId><IsLatest>{is_current}</IsLatest><Size>{size}</Size><LastModified>{TIME}</LastModified></{item}>")
        });
        let folders = folders
            .iter()
            .map(|name| format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"));
        let (items, is_truncated) = (items.chain(folders).collect::<String>(), token.is_some());
        format!(
            "<{root}><IsTruncated>{is_truncated}</IsTruncated><{marker}>{}</{marker}>{items}</{root}>",
            token.unwrap_or_default()
        )
    }
}
