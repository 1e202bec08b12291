//! Serves the style sheet, scripts, font and icon, which are embedded in the binary.
//!
//! Pages name each asset with a hash of all assets in the query (`app.js?v=...`). A browser may
//! therefore cache an asset for a year, and still fetches the new one after an upgrade.

use crate::message::{Request, Response};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

const STYLE: &str = concat!(
    include_str!("../assets/base.css"),
    include_str!("../assets/layout.css"),
    include_str!("../assets/controls.css"),
    include_str!("../assets/content.css"),
    include_str!("../assets/locks.css"),
    include_str!("../assets/charts.css")
);
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Name, content type and content.
static ASSETS: &[(&str, &str, &[u8])] = &[
    ("style.css", "text/css; charset=utf-8", STYLE.as_bytes()),
    ("htmx.min.js", SCRIPT, include_bytes!("../assets/htmx.min.js")),
    ("app.js", SCRIPT, include_bytes!("../assets/app.js")),
    ("charts.js", SCRIPT, include_bytes!("../assets/charts.js")),
    ("icon.svg", "image/svg+xml", include_bytes!("../assets/icon.svg")),
    ("inter.woff2", "font/woff2", include_bytes!("../assets/inter.woff2")),
];

/// The query that pages append to the URL of an asset. It changes whenever any asset changes.
static VERSION: LazyLock<String> = LazyLock::new(|| format!("v={}", digest(ASSETS)));

/// Hashes a value to 16 hex digits. The hasher has no random key, so every node that runs the same
/// build computes the same digits.
pub(crate) fn digest(value: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

pub(crate) fn url(name: &str) -> String {
    format!("{name}?{}", *VERSION)
}

/// Answers a GET or HEAD request for an asset, and returns `None` for any other request.
pub(crate) fn serve(request: &Request) -> Option<Response> {
    let (_, content_type, content) = ASSETS.iter().find(|(known, ..)| *known == request.page())?;
    // During an upgrade, a browser may ask this node for the asset of another release. It must not
    // cache this release's content under that URL. The style sheet names the font without a
    // version, so the font is always cached, and a new font needs a new file name.
    let fixed = request.query == *VERSION || content_type.starts_with("font/");
    let cache = if fixed { "max-age=31536000, immutable" } else { "no-cache" };
    matches!(request.method.as_str(), "GET" | "HEAD")
        .then(|| Response::new(200, content_type, *content).with("cache-control", cache))
}
