//! Tests of buckets, against doubles on loopback.

use super::*;
use crate::aws::Key;
use crate::outbound::Asker;
use holdfast_doubles::buckets::{BucketDouble, BucketRequest, error};
use holdfast_doubles::https::serve_plain;

fn s3(name: &str, endpoint: &str, change: impl FnOnce(&mut S3Account)) -> Bucket {
    let key = Key { id: "a".to_owned(), secret: "b".to_owned().into(), ..Key::default() };
    let mut account = S3Account { key, ..S3Account::default() };
    change(&mut account);
    Bucket {
        name: name.to_owned(),
        endpoint: endpoint.to_owned(),
        service: StorageService::S3(account),
    }
}

fn azure(endpoint: &str, environment: &str) -> Bucket {
    let login = AzureLogin::Key("a2V5".to_owned().into());
    let account =
        AzureAccount { name: "acme".to_owned(), environment: environment.to_owned(), login };
    Bucket {
        name: "b".to_owned(),
        endpoint: endpoint.to_owned(),
        service: StorageService::Azure(account),
    }
}

async fn doubles() -> [(BucketDouble, Bucket); 2] {
    let (amazon, google) = (BucketDouble::s3().await, BucketDouble::google().await);
    let bucket = s3("backups", &amazon.url, |_| {});
    let other = Bucket {
        endpoint: google.url.clone(),
        service: StorageService::Google(google.key_file().into()),
        ..bucket.clone()
    };
    [(amazon, bucket), (google, other)]
}

async fn run<T>(work: impl Future<Output = T>) -> T {
    Asker::process().scope(Box::pin(work)).await
}

async fn names(bucket: &Bucket, listing: Listing<'_>) -> Result<Vec<String>, BucketError> {
    let objects = run(bucket.list(listing, drop)).await?;
    Ok(objects.into_iter().map(|object| object.name).collect())
}

/// Answers the first request that fits in place of the double.
fn fail_once(double: &BucketDouble, fits: fn(&BucketRequest) -> bool, status: u16, body: String) {
    let mut answer = Some((status, body));
    double.state().fault = Some(Box::new(move |request| answer.take_if(|_| fits(request))));
}

#[test]
fn buckets_have_the_right_address() {
    let region =
        |name: &'static str| move |account: &mut S3Account| account.region = name.to_owned();
    let virtual_hosted = |account: &mut S3Account| account.virtual_hosted = true;
    for (bucket, expected) in [
        (s3("b", "", |_| {}), "https://b.s3.us-east-1.amazonaws.com"),
        (s3("b.c", "", region("cn-north-1")), "https://s3.cn-north-1.amazonaws.com.cn/b.c"),
        (s3("b", "http://127.0.0.1:9000", region("RegionOne")), "http://127.0.0.1:9000/b"),
        (s3("b", "https://x.example/storage/v1/s3/", |_| {}), "https://x.example/storage/v1/s3/b"),
        (s3("b", "https://oss.example:8443", virtual_hosted), "https://b.oss.example:8443"),
        (azure("", ""), "https://acme.blob.core.windows.net/b"),
        (azure("", "AzureChinaCloud"), "https://acme.blob.core.chinacloudapi.cn/b"),
        (azure("http://127.0.0.1:1", ""), "http://127.0.0.1:1/acme/b"),
        (azure("http://127.0.0.1:1/acme/", ""), "http://127.0.0.1:1/acme/b"),
        (Bucket::at("gs://b/x").unwrap().0, "https://storage.googleapis.com/b"),
    ] {
        assert_eq!(bucket.file_url("env=a b/y").unwrap(), format!("{expected}/env%3Da%20b/y"));
        assert!(bucket.file_url("a/../../y").is_err());
    }
    for bucket in [
        s3("a/b", "", |_| {}),
        s3("", "", |_| {}),
        s3("..", "https://x.example", |_| {}),
        s3("b", "", region("evil.example/")),
        s3("b", "", region("evil.example")),
        s3("b", "http://s3.example", |_| {}),
        s3("b", "https://a:b@s3.example", |_| {}),
        s3("b", "https://10.0.0.1", virtual_hosted),
        azure("", "Moon"),
        Bucket::at("az://evil.example/b").unwrap().0,
    ] {
        assert!(bucket.check().is_err(), "{} {}", bucket.name, bucket.endpoint);
    }
}

#[tokio::test]
async fn listing_has_all_pages_and_the_versions_below_delete_markers() {
    for (double, bucket) in doubles().await {
        double.state().page = 2;
        for name in ["a", "b/1", "b/2", "b/3", "b/4/x", "b/5", "bb"] {
            run(bucket.put(name, name.into())).await.unwrap();
        }
        run(bucket.put("b/2", b"later".into())).await.unwrap();
        run(bucket.delete("b/2")).await.unwrap();
        let all = Listing { prefix: "b/", ..Listing::default() };
        for (listing, expected) in [
            (all, "b/1 b/3 b/4/x b/5"),
            (Listing { is_shallow: true, ..all }, "b/1 b/3 b/4/ b/5"),
            (Listing { after: "b/1", before: Some("b/5"), ..all }, "b/3 b/4/x"),
            (Listing { is_sample: true, ..all }, "b/1 b/3"),
            (Listing { is_of_versions: true, ..all }, "b/2"),
        ] {
            assert_eq!(names(&bucket, listing).await.unwrap().join(" "), expected);
        }
        let hidden = run(bucket.list(Listing { is_of_versions: true, ..all }, drop)).await.unwrap();
        assert_eq!(
            run(bucket.read("b/2", hidden[0].version.as_deref(), 1, 9)).await.unwrap(),
            b"/2"
        );
        assert!(run(bucket.read("b/2", None, 0, 9)).await.unwrap_err().is_missing_file());
    }
}

#[tokio::test]
async fn page_that_is_not_whole_is_never_the_end_of_a_listing() {
    let item = "<Contents><Key>a</Key><Size>1</Size><LastModified>2027-01-01T00:00:00Z</LastModified></Contents>";
    let s3_page = |rest: &str| format!("<ListBucketResult>{item}{rest}");
    let pages = [
        String::new(),
        error("InternalError"),
        "<html><body>maintenance</body></html>".to_owned(),
        "{}".to_owned(),
        r#"{"kind":"storage#objects","items":["#.to_owned(),
        s3_page("</ListBucketResult>"),
        s3_page("<IsTruncated>false</IsTruncated>"),
        s3_page("<IsTruncated>true</IsTruncated></ListBucketResult>"),
        "<EnumerationResults><Blobs/></EnumerationResults>".to_owned(),
        "<EnumerationResults><NextMarker/></EnumerationResults>".to_owned(),
        "<EnumerationResults><Blobs/><NextMarker/>".to_owned(),
    ];
    let refused = pages.into_iter().map(async |page| {
        let [_, (google, of_google)] = doubles().await;
        let answer = page.clone();
        google.state().fault = Some(Box::new(move |_| Some((200, answer.clone()))));
        let buckets = [s3("b", &google.url, |_| {}), azure(&google.url, ""), of_google];
        let listed = futures::future::join_all(
            buckets.iter().map(|bucket| names(bucket, Listing::default())),
        )
        .await;
        assert!(
            listed.iter().all(|one| matches!(one, Err(BucketError::Unexpected { .. }))),
            "{page}: {listed:?}"
        );
    });
    futures::future::join_all(refused).await;
}

#[tokio::test]
async fn temporary_failures_are_repeated() {
    let [(double, bucket), _] = doubles().await;
    let mut upload = run(bucket.create("a//b")).await.unwrap();
    fail_once(&double, |request| request.method == "PUT", 400, error("RequestTimeout"));
    run(upload.add(b"hello".to_vec())).await.unwrap();
    fail_once(&double, |request| request.method == "POST", 200, error("InternalError"));
    run(upload.finish()).await.unwrap();
    for (status, body) in [(200, error("InternalError")), (0, String::new())] {
        fail_once(&double, |_| true, status, body);
        assert_eq!(names(&bucket, Listing::default()).await.unwrap(), ["a//b"]);
    }
    // HTTP allows a store to ignore the range.
    fail_once(&double, |_| true, 200, "hello".to_owned());
    assert_eq!(run(bucket.read("a//b", None, 0, 9)).await.unwrap(), b"hello");
    fail_once(&double, |_| true, 403, error("ExpiredToken"));
    assert_eq!(run(bucket.size("a//b")).await.unwrap_err().status(), Some(403));
}

#[tokio::test]
async fn checksum_and_encryption_are_signed() {
    let double = BucketDouble::s3().await;
    let bucket = s3("backups", &double.url, |account| account.encryption = "AES256".to_owned());
    run(bucket.put("a", b"hello".to_vec())).await.unwrap();
    run(async { bucket.create("b").await?.add(b"hello".to_vec()).await }).await.unwrap();
    let requests = double.state().requests.clone();
    let signs = |at: usize, name: &str| requests[at].headers["authorization"].contains(name);
    assert_eq!(requests[2].headers["content-md5"], "XUFAKrxLKna5cZ2REBfFkg==");
    assert_eq!([0, 1, 2].map(|at| signs(at, "content-md5")), [true, false, true]);
    assert_eq!([0, 1, 2].map(|at| signs(at, "x-amz-server-side-encryption")), [true, true, false]);
}

#[tokio::test]
async fn lock_ends_with_its_retention_period() {
    let until = |time: &str| Some(Lock::Until(time.to_owned()));
    for (header, expected) in [
        ("x-amz-object-lock-legal-hold: ON\r\n", Some(Lock::LegalHold)),
        ("x-amz-object-lock-legal-hold: OFF\r\n", None),
        (
            "x-amz-object-lock-retain-until-date: 2999-01-01T00:00:00.000Z\r\n",
            until("2999-01-01T00:00:00.000Z"),
        ),
        ("x-amz-object-lock-retain-until-date: 2001-01-01T00:00:00Z\r\n", None),
        ("x-ms-legal-hold: true\r\n", Some(Lock::LegalHold)),
        (
            "x-ms-immutability-policy-until-date: Tue, 01 Jan 2999 00:00:00 GMT\r\n",
            until("Tue, 01 Jan 2999 00:00:00 GMT"),
        ),
    ] {
        let url = serve_plain(move |_| (200, header, String::new())).await;
        assert_eq!(run(s3("b", &url, |_| {}).lock("a")).await, Ok(expected), "{header}");
    }
}

#[tokio::test]
async fn identity_of_the_node_is_not_sent_to_another_endpoint() {
    let double = BucketDouble::s3().await;
    for location in ["s3://backups", "az://acme/backups", "gs://backups"] {
        let bucket = Bucket { endpoint: double.url.clone(), ..Bucket::at(location).unwrap().0 };
        let asker =
            Asker::new("root".to_owned(), crate::outbound::Trust::Root, std::sync::Arc::default());
        let refused = asker.scope(Box::pin(bucket.put("a", Vec::new()))).await.unwrap_err();
        assert!(refused.to_string().contains("cloud_identity_hosts"), "{refused}");
    }
    assert!(double.state().requests.is_empty());
}
