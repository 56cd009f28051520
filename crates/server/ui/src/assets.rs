//! Styles, script and icon.

use crate::reply::{Reply, of_type};
use http::header::CACHE_CONTROL;
use http::{HeaderValue, StatusCode};
use std::sync::LazyLock;

const STYLES: &str = include_str!("../assets/holdfast.css");
const SCRIPT: &str = include_str!("../assets/holdfast.js");
const ICON: &str = include_str!("../assets/icon.svg");

/// Changes with the files, so that browsers can keep them.
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| {
    blake3::hash([STYLES, SCRIPT, ICON].concat().as_bytes()).to_hex().chars().take(12).collect()
});

pub(crate) fn get(name: &str, version: &str) -> Reply {
    let script = |text: &'static str| of_type("text/javascript; charset=utf-8", text);
    let mut reply = match name {
        "holdfast.css" => of_type("text/css; charset=utf-8", STYLES),
        "holdfast.js" => script(SCRIPT),
        // Modules import each other without a version, so browsers do not keep them.
        "holders/bytes.js" => script(include_str!("../assets/holders/bytes.js")),
        "holders/ceremonies.js" => script(include_str!("../assets/holders/ceremonies.js")),
        "holders/describe.js" => script(include_str!("../assets/holders/describe.js")),
        "holders/enroll.js" => script(include_str!("../assets/holders/enroll.js")),
        "holders/hpke.js" => script(include_str!("../assets/holders/hpke.js")),
        "holders/keys.js" => script(include_str!("../assets/holders/keys.js")),
        "holders/page.js" => script(include_str!("../assets/holders/page.js")),
        "holders/session.js" => script(include_str!("../assets/holders/session.js")),
        "icon.svg" => of_type("image/svg+xml", ICON),
        _ => {
            let mut reply = of_type("text/plain; charset=utf-8", "not found");
            *reply.status_mut() = StatusCode::NOT_FOUND;
            return reply;
        }
    };
    // During an upgrade, the page can come from a node with other files.
    if version == VERSION.as_str() {
        let forever = HeaderValue::from_static("public, max-age=31536000, immutable");
        reply.headers_mut().insert(CACHE_CONTROL, forever);
    }
    reply
}
