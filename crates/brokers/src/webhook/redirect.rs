//! Resolves redirects and decides whether to follow them.

use hyper::StatusCode;
use hyper::header::HeaderValue;
use url::Url;

use crate::webhook::address::origin;

/// The most redirects that one publish follows.
pub(super) const HOPS_MAX: usize = 3;

/// Whether redirects are followed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Redirects {
    /// A redirect makes the target unreachable, and the error names the new origin.
    #[default]
    Refuse,
    /// Follows 307 and 308 with the same POST, at most three times per publish and never from
    /// https to http. [`crate::webhook::Private`] restricts the destinations.
    Follow,
}

/// The next URL, or why there is none.
pub(super) fn next(
    from: &Url,
    status: StatusCode,
    location: Option<&HeaderValue>,
    redirects: Redirects,
    hops: usize,
) -> Result<Url, String> {
    let location = location.and_then(|value| value.to_str().ok());
    let Some(mut to) = location.and_then(|location| from.join(location).ok()) else {
        return Err("the redirect has no valid Location header; correct the address".to_owned());
    };
    if !matches!(to.scheme(), "http" | "https") || to.host().is_none() {
        return Err("the redirect location is not an HTTP URL; correct the address".to_owned());
    }
    let leads = destination(from, &to);
    if redirects == Redirects::Refuse {
        return Err(format!("it has moved to {leads}; correct the address, or follow redirects"));
    }
    if !matches!(status.as_u16(), 307 | 308) {
        return Err(format!(
            "the redirect to {leads} requires a GET, which would drop the body (only 307 and 308 \
             are followed); correct the address"
        ));
    }
    if from.scheme() == "https" && to.scheme() == "http" {
        return Err(format!("refusing to redirect from https to {leads}; correct the address"));
    }
    if hops >= HOPS_MAX {
        return Err(format!("more than {HOPS_MAX} redirects; correct the address"));
    }
    // Never use credentials supplied by a redirect.
    if to.set_username("").is_err() || to.set_password(None).is_err() {
        return Err("the redirect location is not an HTTP URL; correct the address".to_owned());
    }
    to.set_fragment(None);
    Ok(to)
}

/// Describes where a redirect leads, without its path, which may be a secret.
fn destination(from: &Url, to: &Url) -> String {
    if from.origin() != to.origin() {
        return origin(to);
    }

    let description = if to.path().strip_suffix('/') == Some(from.path()) {
        "the same path with a final slash"
    } else if from.path().strip_suffix('/') == Some(to.path()) {
        "the same path without its final slash"
    } else {
        "another address on the same server"
    };
    description.to_owned()
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use proptest::prelude::*;
    use url::Url;

    use super::{Redirects, next};

    fn lead(from: &str, status: u16, to: &str, hops: usize) -> Result<String, String> {
        let status = StatusCode::from_u16(status).unwrap();
        let to = to.parse().ok();
        let from = Url::parse(from).unwrap();
        next(&from, status, to.as_ref(), Redirects::Follow, hops).map(|url| url.to_string())
    }

    #[test]
    fn follows_only_redirects_that_keep_the_method_and_tls() {
        let from = "https://h/a?b";
        assert_eq!(lead(from, 307, "/c", 0).unwrap(), "https://h/c");
        assert_eq!(lead(from, 308, "//other:81/c#d", 2).unwrap(), "https://other:81/c");
        assert_eq!(lead(from, 308, "https://me:hush@other/", 0).unwrap(), "https://other/");
        assert_eq!(lead("http://h/", 308, "https://h/", 0).unwrap(), "https://h/");
        for (status, to, hops, why) in [
            (301, "/c", 0, "requires a GET"),
            (303, "/c", 0, "requires a GET"),
            (307, "http://h/", 0, "from https to http://h"),
            (307, "/c", 3, "more than 3 redirects"),
            (307, "file:///etc/passwd", 0, "not an HTTP URL"),
            (307, "https://[", 0, "no valid Location header"),
        ] {
            let error = lead(from, status, to, hops).unwrap_err();
            assert!(error.contains(why), "{to}: {error}");
        }
    }

    #[test]
    fn redirects_are_refused_by_default_without_showing_the_path() {
        let from = Url::parse("https://h/").unwrap();
        let to = "https://new.example/hush?hush".parse().unwrap();
        let error = next(&from, StatusCode::PERMANENT_REDIRECT, Some(&to), Redirects::default(), 0)
            .unwrap_err();
        assert!(error.contains("moved to https://new.example;"), "{error}");
        assert!(!error.contains("hush"), "{error}");
    }

    #[test]
    fn a_redirect_within_one_server_says_what_differs() {
        for (from, to, described) in [
            ("https://h/hush", "/hush/", "the same path with a final slash;"),
            ("https://h/hush/", "/hush", "the same path without its final slash;"),
            ("https://h/a", "https://h/hush", "another address on the same server;"),
        ] {
            let (from, to) = (Url::parse(from).unwrap(), to.parse().unwrap());
            let error =
                next(&from, StatusCode::FOUND, Some(&to), Redirects::Refuse, 0).unwrap_err();
            assert!(error.contains(described) && !error.contains("hush"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn any_location_is_a_web_address_without_a_user_or_refused(to in "\\PC{0,40}|[ -~]{0,40}") {
            if let Ok(url) = lead("https://h/a", 307, &to, 0) {
                let url = Url::parse(&url).unwrap();
                prop_assert_eq!(url.scheme(), "https");
                prop_assert!(url.username().is_empty() && url.password().is_none());
            }
        }
    }
}
