//! A browser's form whose last field is a file (`multipart/form-data`). The fields are read at once, and the file is
//! passed on while it arrives, because a snapshot can be larger than memory.

use crate::headers::media_type;
use axum::body::Body;
use bytes::{Bytes, BytesMut};
use futures::stream;
use holdfast_contract::Refusal;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use http_body_util::BodyExt;
use std::time::Duration;
use tokio::time::timeout;
use url::form_urlencoded;

/// Maximum size in bytes of the fields before the file in an upload form of the web UI.
const FIELDS_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of chunks in which the fields before the file in an upload form of the web UI arrive. They are parsed
/// again after each.
const FIELDS_CHUNKS_MAX: usize = 256;
/// Maximum time until the fields before the file in an upload form of the web UI have arrived.
const FIELDS_TIME_MAX: Duration = Duration::from_secs(10);

/// The delimiter of the parts, if the body is such a form.
pub(crate) fn delimiter(headers: &HeaderMap) -> Option<String> {
    if !media_type(headers)?.eq_ignore_ascii_case("multipart/form-data") {
        return None;
    }
    let kind = headers.get(CONTENT_TYPE)?.to_str().ok()?;
    let boundary = kind.split(';').find_map(|part| part.trim().strip_prefix("boundary="))?;
    Some(format!("\r\n--{}", boundary.trim_matches('"')))
}

/// Returns the fields as `application/x-www-form-urlencoded`, and the content of the file.
pub(crate) async fn split(mut body: Body, delimiter: &str) -> Result<(Bytes, Body), Refusal> {
    let invalid = |text: &str| Refusal::Invalid(text.to_owned());
    // The first delimiter has no line break before it.
    let mut begun = BytesMut::from(&b"\r\n"[..]);
    let reading = async {
        for _ in 0..=FIELDS_CHUNKS_MAX {
            let head = &begun[..begun.len().min(FIELDS_BYTES_MAX)];
            if let Some(found) = fields(head, delimiter.as_bytes()) {
                return Ok(found);
            }
            if head.len() == FIELDS_BYTES_MAX {
                return Err(invalid("the fields before the form's file are too long"));
            }
            let Some(Ok(frame)) = body.frame().await else {
                return Err(invalid("the form has no file"));
            };
            begun.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        Err(invalid("the form arrived in too many chunks"))
    };
    let read = timeout(FIELDS_TIME_MAX, reading).await;
    let (fields, length) = read.map_err(|_| invalid("the form did not arrive in time"))??;
    let end = format!("{delimiter}--\r\n");
    Ok((fields.into(), file(begun.split_off(length), body, end)))
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|part| part == wanted)
}

/// The encoded fields, and the offset of the file's content. `None` if that has not arrived.
fn fields(head: &[u8], delimiter: &[u8]) -> Option<(String, usize)> {
    let mut fields = form_urlencoded::Serializer::new(String::new());
    let mut rest = head;
    loop {
        let part = rest.strip_prefix(delimiter)?;
        let (headers, content) = part.split_at(find(part, b"\r\n\r\n")? + 4);
        let headers = String::from_utf8_lossy(headers);
        if headers.contains("; filename=\"") {
            return Some((fields.finish(), head.len() - content.len()));
        }
        let name = headers.split_once("; name=\"")?.1.split_once('"')?.0;
        let (value, next) = content.split_at(find(content, delimiter)?);
        fields.append_pair(name, &String::from_utf8_lossy(value));
        rest = next;
    }
}

/// The rest of the body without the form's `end`. It breaks off if that is missing.
fn file(begun: BytesMut, body: Body, end: String) -> Body {
    let state = Some((begun, body, end));
    Body::from_stream(stream::unfold(state, |state| async move {
        let (mut held, mut body, end) = state?;
        while held.len() <= end.len() {
            match body.frame().await {
                Some(Ok(frame)) => held.extend_from_slice(&frame.into_data().unwrap_or_default()),
                None if held[..] == *end.as_bytes() => return None,
                None | Some(Err(_)) => return Some((Err("the form is incomplete"), None)),
            }
        }
        let part = held.split_to(held.len() - end.len()).freeze();
        Some((Ok(part), Some((held, body, end))))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;

    const FORM: &str = "--b\r\nContent-Disposition: form-data; name=\"path\"\r\n\r\na&b\r\n\
        --b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"s\"\r\nContent-Type: a/b\r\n\r\n\
        one\r\n--two\r\n--b--\r\n";

    fn in_parts(text: &str, length: usize) -> Body {
        let parts: Vec<Result<Bytes, Infallible>> =
            text.as_bytes().chunks(length).map(Bytes::copy_from_slice).map(Ok).collect();
        Body::from_stream(stream::iter(parts))
    }

    #[tokio::test]
    async fn fields_and_file_are_the_same_for_parts_of_any_length() {
        for length in 1..=FORM.len() {
            let (fields, file) = split(in_parts(FORM, length), "\r\n--b").await.ok().unwrap();
            assert_eq!(fields, "path=a%26b");
            assert_eq!(file.collect().await.unwrap().to_bytes(), "one\r\n--two");
        }
    }

    #[tokio::test]
    async fn incomplete_form_never_gives_a_complete_file() {
        for length in 0..FORM.len() {
            if let Ok((_, file)) = split(in_parts(&FORM[..length], 7), "\r\n--b").await {
                assert!(file.collect().await.is_err(), "{length}");
            }
        }
    }

    #[tokio::test]
    async fn fields_in_too_many_chunks_are_refused() {
        let form = FORM.replace("a&b", &"x".repeat(FIELDS_CHUNKS_MAX));
        assert!(split(in_parts(&form, 1), "\r\n--b").await.is_err());
        assert!(split(in_parts(&form, 2), "\r\n--b").await.is_ok());
    }

    #[tokio::test]
    async fn long_fields_are_refused() {
        let form = FORM.replace("a&b", &"x".repeat(FIELDS_BYTES_MAX));
        assert!(split(in_parts(&form, 4096), "\r\n--b").await.is_err());
    }
}
