//! The console: static files that are built into the binary and use the API like any client.
//!
//! An edit stores only what the user chose. It keeps the key's type, its expiry and its other
//! elements, and stores JSON as typed. It is refused if what it would replace has changed or
//! expired since the page read it: the string, the siblings, the one element or the expiry. So is a
//! delete, unless the user insists. A convergent bucket and a weak level have no conditional
//! writes, so there the page checks just before it writes.
//!
//! Siblings that a rule merges are shown and edited as one value. A value that is made of several
//! siblings lasts as long as the last of them.
//!
//! Binary data, carriage returns and other control characters are shown and edited as escapes:
//! `\xNN`, `\n`, `\r`, `\t` and `\\`. The names of keys, fields and members also escape what would
//! be invisible, such as a line break or a trailing space. Nothing that is stored is ever treated
//! as HTML.

use std::sync::Arc;

use axum::Router;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::routing::get;

use crate::http::App;

/// The page may load and call only this node. Trusted types make the browser refuse to parse any
/// string as HTML, so a mistake in a script cannot turn a key into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The path, media type and content of each file.
const FILES: [(&str, &str, &str); 16] = [
    ("/", "text/html; charset=utf-8", include_str!("../console/index.html")),
    ("/console/style.css", "text/css; charset=utf-8", include_str!("../console/style.css")),
    ("/console/icon.svg", "image/svg+xml", include_str!("../console/icon.svg")),
    ("/console/main.js", SCRIPT, include_str!("../console/main.js")),
    ("/console/api.js", SCRIPT, include_str!("../console/api.js")),
    ("/console/dom.js", SCRIPT, include_str!("../console/dom.js")),
    ("/console/changes.js", SCRIPT, include_str!("../console/changes.js")),
    ("/console/overview.js", SCRIPT, include_str!("../console/overview.js")),
    ("/console/keys.js", SCRIPT, include_str!("../console/keys.js")),
    ("/console/key.js", SCRIPT, include_str!("../console/key.js")),
    ("/console/bytes.js", SCRIPT, include_str!("../console/bytes.js")),
    ("/console/editor.js", SCRIPT, include_str!("../console/editor.js")),
    ("/console/elements.js", SCRIPT, include_str!("../console/elements.js")),
    ("/console/hit.js", SCRIPT, include_str!("../console/hit.js")),
    ("/console/create.js", SCRIPT, include_str!("../console/create.js")),
    ("/console/value.js", SCRIPT, include_str!("../console/value.js")),
];

pub(super) fn router() -> Router<Arc<App>> {
    FILES.into_iter().fold(Router::new(), |router, (path, media_type, content)| {
        let headers = [(CONTENT_TYPE, media_type), (CONTENT_SECURITY_POLICY, POLICY)];
        router.route(path, get(move || std::future::ready((headers.clone(), content))))
    })
}
