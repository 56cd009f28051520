//! Reads the request line: method, path and query give an operation on a path.

use holdfast_contract::{BINARY_BODY, Operation, Refusal};
use holdfast_types::CanonPath;
use http::{Method, Uri};
use percent_encoding::percent_decode_str;
use url::form_urlencoded;

/// Maximum number of query parameters per request.
const PARAMETERS_MAX: usize = 256;

/// A parsed request line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RequestLine {
    pub(crate) action: Action,
    pub(crate) path: CanonPath,
    pub(crate) query: Vec<(String, String)>,
}

/// An operation on a path, or a request for help about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Do(Operation),
    Help,
}

/// Whether the path is in another Unicode form than NFC.
pub(crate) fn is_unnormalized(uri: &Uri) -> bool {
    let decoded = percent_decode_str(uri.path()).decode_utf8();
    decoded.is_ok_and(|path| CanonPath::normalise(&path) != path)
}

/// Reads a request line.
///
/// # Errors
/// 404 outside `/v1/`, 405 for an unknown method, 400 for an invalid path or query.
pub(crate) fn read(method: &Method, uri: &Uri) -> Result<RequestLine, Refusal> {
    let rest =
        uri.path().strip_prefix("/v1/").filter(|rest| !rest.is_empty()).ok_or(Refusal::NotFound)?;
    let mut flags = Flags::default();
    let mut query = parameters(uri.query().unwrap_or_default(), &mut flags)?;
    let action = action(method, &flags)?;
    let parsed = CanonPath::parse_encoded(rest);
    let is_plain = parsed.as_ref().is_ok_and(|path| !path.is_directory());
    let may_be_ocsp = !is_plain && action == Action::Do(Operation::Read);
    let path = match may_be_ocsp.then(|| ocsp(rest)).flatten() {
        Some((path, body)) => {
            query.push((BINARY_BODY.to_owned(), body));
            path
        }
        None => parsed.map_err(|why| Refusal::Invalid(why.to_string()))?,
    };
    if path.is_directory() && matches!(action, Action::Do(Operation::Write | Operation::Patch)) {
        return Err(Refusal::Invalid("cannot write to a path ending in '/'".to_owned()));
    }
    Ok(RequestLine { action, path, query })
}

/// The path and the request of an OCSP request with GET. Its base 64 can end in a slash or have two
/// in a row, which a path does not keep, so the request becomes a parameter.
fn ocsp(path: &str) -> Option<(CanonPath, String)> {
    let (mount, request) = path.split_once("/ocsp/")?;
    let path = CanonPath::parse_encoded(&format!("{mount}/ocsp")).ok()?;
    let request = percent_decode_str(request).decode_utf8().ok()?;
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
    // A DER sequence begins with this letter.
    let is_request = request.starts_with('M') && request.chars().all(is_base64);
    is_request.then(|| (path, request.into_owned()))
}

#[derive(Default)]
struct Flags {
    list: Option<String>,
    scan: Option<String>,
    help: Option<String>,
}

fn parameters(query: &str, flags: &mut Flags) -> Result<Vec<(String, String)>, Refusal> {
    let mut kept = Vec::new();
    for (at, (name, value)) in form_urlencoded::parse(query.as_bytes()).enumerate() {
        if at == PARAMETERS_MAX {
            return Err(Refusal::Invalid(format!(
                "the query has more than {PARAMETERS_MAX} parameters"
            )));
        }
        match &*name {
            "list" => flags.list = Some(value.into_owned()),
            "scan" => flags.scan = Some(value.into_owned()),
            "help" => flags.help = Some(value.into_owned()),
            _ => kept.push((name.into_owned(), value.into_owned())),
        }
    }
    Ok(kept)
}

fn action(method: &Method, flags: &Flags) -> Result<Action, Refusal> {
    let operation = match method.as_str() {
        "GET" | "HEAD" => Operation::Read,
        "LIST" => Operation::List,
        "SCAN" => Operation::Scan,
        "POST" | "PUT" => Operation::Write,
        "PATCH" => Operation::Patch,
        "DELETE" => Operation::Delete,
        "HELP" => return Ok(Action::Help),
        _ => return Err(Refusal::Unsupported),
    };
    if !matches!(operation, Operation::Read | Operation::List | Operation::Scan) {
        return Ok(Action::Do(operation));
    }
    let list = operation == Operation::List || boolean("list", flags.list.as_deref())?;
    let scan = operation == Operation::Scan || boolean("scan", flags.scan.as_deref())?;
    if operation == Operation::Read && boolean("help", flags.help.as_deref())? {
        return Ok(Action::Help);
    }
    match (list, scan) {
        (true, true) => Err(Refusal::Invalid("list and scan cannot be used together".to_owned())),
        (true, false) => Ok(Action::Do(Operation::List)),
        (false, true) => Ok(Action::Do(Operation::Scan)),
        (false, false) => Ok(Action::Do(Operation::Read)),
    }
}

fn boolean(name: &str, value: Option<&str>) -> Result<bool, Refusal> {
    match value {
        None | Some("" | "0" | "f" | "F" | "false" | "FALSE" | "False") => Ok(false),
        Some("1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(true),
        Some(_) => Err(Refusal::field(name, "must be a boolean")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ask(method: &str, uri: &str) -> Result<RequestLine, Refusal> {
        read(&Method::from_bytes(method.as_bytes()).unwrap(), &uri.parse().unwrap())
    }

    fn operation(method: &str, uri: &str) -> Action {
        ask(method, uri).unwrap().action
    }

    #[test]
    fn method_and_flags_give_the_operation() {
        for (method, uri, expected) in [
            ("GET", "/v1/a", Operation::Read),
            ("HEAD", "/v1/a", Operation::Read),
            ("GET", "/v1/a?list=true", Operation::List),
            ("GET", "/v1/a?list=", Operation::Read),
            ("GET", "/v1/a?list=false&scan=1", Operation::Scan),
            ("LIST", "/v1/a/", Operation::List),
            ("SCAN", "/v1/a", Operation::Scan),
            ("POST", "/v1/a?list=true", Operation::Write),
            ("PUT", "/v1/a", Operation::Write),
            ("PATCH", "/v1/a", Operation::Patch),
            ("DELETE", "/v1/a/", Operation::Delete),
        ] {
            assert_eq!(operation(method, uri), Action::Do(expected), "{method} {uri}");
        }
        assert_eq!(operation("HELP", "/v1/a"), Action::Help);
        assert_eq!(operation("GET", "/v1/a?help=1"), Action::Help);
        for method in ["OPTIONS", "TRACE", "CONNECT", "FOO"] {
            assert!(matches!(ask(method, "/v1/a"), Err(Refusal::Unsupported)), "{method}");
        }
    }

    #[test]
    fn ocsp_request_that_is_no_path_is_a_parameter() {
        let line = ask("GET", "/v1/pki/ocsp/MEI%2F%2FB%2B%3D").unwrap();
        assert_eq!(line.path.as_str(), "pki/ocsp");
        let expected = ("body".to_owned(), "MEI//B+=".to_owned());
        assert_eq!(line.query, [expected]);
        let line = ask("GET", "/v1/pki/ocsp/MEI%2F").unwrap();
        assert_eq!(line.query, [("body".to_owned(), "MEI/".to_owned())]);
        for other in ["/v1/secret/a%2F%2Fb", "/v1/pki/ocsp/..%2Fx"] {
            assert!(ask("GET", other).is_err(), "{other}");
        }
    }

    #[test]
    fn errors_never_quote_the_request() {
        for (method, uri, part) in [
            ("GET", "/v1/a?list=true&scan=true", "together"),
            ("LIST", "/v1/a?scan=true", "together"),
            ("GET", "/v1/a?list=canary", "\"list\""),
            ("POST", "/v1/canary/", "ending in '/'"),
            ("PATCH", "/v1/canary/", "ending in '/'"),
            ("GET", "/v1/canary//b", "empty segment"),
            ("GET", "/v1/canary/%2e%2e/b", "relative"),
            ("GET", "/v1/canary/../b", "relative"),
            ("GET", "/v1/canary%00", "control character"),
        ] {
            let Err(Refusal::Invalid(text)) = ask(method, uri) else { panic!("{method} {uri}") };
            assert!(text.contains(part) && !text.contains("canary"), "{text}");
        }
        for uri in ["/", "/ui/", "/v1", "/v1/", "/v2/a", "/v1a/b"] {
            assert!(matches!(ask("GET", uri), Err(Refusal::NotFound)), "{uri}");
        }
    }

    #[test]
    fn query_is_decoded_without_its_flags() {
        let line = ask("GET", "/v1/a%20b?list=true&after=x%2Fy&limit=3&help=").unwrap();
        assert_eq!(line.path.as_str(), "a b");
        let expected =
            [("after".to_owned(), "x/y".to_owned()), ("limit".to_owned(), "3".to_owned())];
        assert_eq!(line.query, expected);
        assert!(ask("GET", &format!("/v1/a?{}", "b&".repeat(257))).is_err());
    }

    proptest! {
        #[test]
        fn accepted_path_is_canonical(
            method in prop::sample::select(vec!["GET", "LIST", "SCAN", "POST", "PATCH", "DELETE", "HEAD", "HELP"]),
            path in "[a-z./%25A-F0-9]{0,24}",
            query in "[a-z=&%0-9]{0,24}",
        ) {
            let Ok(uri) = format!("/v1/{path}?{query}").parse::<Uri>() else { return Ok(()) };
            let method = Method::from_bytes(method.as_bytes()).unwrap();
            if let Ok(line) = read(&method, &uri) {
                let text = line.path.to_string();
                prop_assert_eq!(CanonPath::parse(&text).unwrap(), line.path);
                prop_assert!(!text.split('/').any(|component| component == ".." || component == "."));
                prop_assert!(line.query.iter().all(|(name, _)| !["list", "scan", "help"].contains(&name.as_str())));
            }
        }
    }
}
