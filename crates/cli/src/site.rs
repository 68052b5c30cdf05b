//! What a server of its own adds to the API's routes: a path prefix, a home page and a fallback.

use axum::Router;
use axum::extract::{OriginalUri, Request, State};
use axum::middleware::map_request_with_state;
use axum::response::Redirect;
use axum::routing::{any, get};
use sendoff_core::Result;
use sendoff_core::backend::Options;
use sendoff_server::{no_console, not_found};

use crate::configuration::settings::ADMIN_BASE_PATH;

/// First segments that may need no token, so a proxy that forwards the prefix must not reach them.
const MONITORING: [&str; 3] = ["health", "healthz", "metrics"];
const OTHER_ROUTES: [&str; 3] = ["console", "v1", "openapi.json"];

/// # Errors
/// If `admin.base_path` is invalid.
pub(crate) fn complete(mut routes: Router, has_console: bool, options: &Options) -> Result<Router> {
    let base = options.parse(&ADMIN_BASE_PATH, parse_base)?;
    if has_console {
        routes = routes.route("/", get(Redirect::temporary(&format!("{base}/console"))));
    } else {
        for path in ["/console", "/console/", "/console/{*page}"] {
            routes = routes.route(path, any(no_console));
        }
    }
    let routes = routes.fallback(not_found);
    if base.is_empty() {
        return Ok(routes);
    }
    Ok(Router::new().fallback_service(routes).layer(map_request_with_state(base, strip_base)))
}

/// Returns it with a leading slash and no trailing one, or empty for the root.
fn parse_base(text: &str) -> Result<String, String> {
    let segments = text.split('/').filter(|segment| !segment.is_empty());
    let base: String = segments.flat_map(|segment| ["/", segment]).collect();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/-._~".contains(c);
    if !base.chars().all(is_plain) || base.contains("/.") {
        return Err("it must be a path such as /sendoff".to_owned());
    }
    match first_segment(&base) {
        first if MONITORING.contains(&first) || OTHER_ROUTES.contains(&first) => {
            Err(format!("/{first} is one of Sendoff's own paths"))
        }
        _ => Ok(base),
    }
}

fn first_segment(path: &str) -> &str {
    path.split(['/', '?']).nth(1).unwrap_or_default()
}

/// Makes a request look nested under `base`, whether or not a proxy has removed that.
async fn strip_base(State(base): State<String>, mut request: Request) -> Request {
    let whole = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let path = match whole.strip_prefix(&base) {
        Some(rest) if rest.is_empty() || rest.starts_with('?') => "/",
        Some(rest) if rest.starts_with('/') && !MONITORING.contains(&first_segment(rest)) => rest,
        _ => whole,
    };
    if let (Ok(inner), Ok(outer)) = (path.parse(), format!("{base}{path}").parse()) {
        *request.uri_mut() = inner;
        request.extensions_mut().insert(OriginalUri(outer));
    }
    request
}
