//! The context of a request with a valid session. Pages reach the service only through it.

use std::sync::Arc;

use axum::Form;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::header::{COOKIE, HOST};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::admin::access::{Purpose, Role, User};
use crate::admin::{self, Failure, Service};
use crate::url;

pub(super) struct Context {
    pub(super) service: Arc<Service>,
    pub(super) user: User,
    /// The console's path as the browser sees it.
    pub(super) base: String,
    pub(super) uri: Uri,
    session: String,
}

pub(super) fn base(request: &Parts) -> String {
    format!("{}/console", url::prefix(request))
}

/// Browsers share cookies between ports, so two consoles on one host need different names.
pub(super) fn cookie_name(request: &Parts) -> String {
    let host = request.headers.get(HOST).and_then(|host| host.to_str().ok());
    let port = host.and_then(|host| host.rsplit_once(':')?.1.parse::<u16>().ok());
    format!("sendoff_session_{}", port.unwrap_or(0))
}

impl FromRequestParts<Arc<Service>> for Context {
    type Rejection = Redirect;

    async fn from_request_parts(
        request: &mut Parts,
        service: &Arc<Service>,
    ) -> Result<Self, Redirect> {
        let (base, name, uri) = (base(request), cookie_name(request), request.uri.clone());
        let headers = request.headers.get_all(COOKIE).iter();
        let mut cookies = headers.flat_map(|header| header.as_bytes().split(|byte| *byte == b';'));
        let found = cookies.find_map(|cookie| {
            let session =
                str::from_utf8(cookie).ok()?.trim().strip_prefix(&name)?.strip_prefix('=')?;
            Some((
                service.config.access.redeem(Purpose::Session, session)?.clone(),
                session.to_owned(),
            ))
        });
        let Some((user, session)) = found else {
            let wanted = uri.path_and_query().filter(|_| request.method.is_safe());
            let next = wanted.and_then(|path| path.as_str().strip_prefix("/console"));
            let next = url::encoded(next.unwrap_or_default().as_bytes());
            return Err(Redirect::to(&format!("{base}/login?next={next}")));
        };
        Ok(Self { service: Arc::clone(service), user, base, uri, session })
    }
}

impl Context {
    pub(super) fn is_operator(&self) -> bool {
        self.user.role == Role::Operator
    }

    pub(super) fn csrf_token(&self) -> String {
        self.user.sign(Purpose::Csrf, self.session.as_bytes())
    }

    /// The path below the console.
    pub(super) fn path(&self) -> &str {
        self.uri.path().trim_start_matches("/console").trim_end_matches('/')
    }

    /// A parameter's bytes; empty if it is absent.
    pub(super) fn bytes(&self, name: &str) -> Vec<u8> {
        let mut all = url::parameters(self.uri.query().unwrap_or_default()).into_iter();
        all.find(|(key, _)| key == name).and_then(|(_, value)| value).unwrap_or_default()
    }

    pub(super) fn parameter(&self, name: &str) -> String {
        String::from_utf8_lossy(&self.bytes(name)).into_owned()
    }

    /// Every value of a repeated parameter.
    pub(super) fn parameters(&self, name: &str) -> Vec<String> {
        let all = url::parameters(self.uri.query().unwrap_or_default()).into_iter();
        let values = all.filter(|(key, _)| key == name).filter_map(|(_, value)| value);
        values.map(|value| String::from_utf8_lossy(&value).into_owned()).collect()
    }

    /// The query without blank form fields, the notice of a change, and the `dropped` parameters.
    fn query_without(&self, dropped: &[&str]) -> String {
        let pairs = self.uri.query().unwrap_or_default().split('&').filter(|pair| {
            pair.split_once('=').is_some_and(|(name, value)| {
                !value.is_empty() && name != "done" && !dropped.contains(&name)
            })
        });
        pairs.collect::<Vec<_>>().join("&")
    }

    pub(super) fn filters<T: DeserializeOwned>(&self) -> admin::Result<T> {
        self.filters_without(&[])
    }

    pub(super) fn filters_without<T: DeserializeOwned>(
        &self,
        dropped: &[&str],
    ) -> admin::Result<T> {
        let uri = format!("/?{}", self.query_without(dropped)).parse();
        admin::query(&uri.map_err(|_| Failure::invalid("the URL is malformed"))?)
    }

    pub(super) fn url(&self, path: &str, parameters: &[(&str, &str)]) -> String {
        let start = format!("{}{path}", self.base);
        parameters.iter().fold(start, |url, (name, value)| with(&url, name, value))
    }

    /// This page's path below the console, with its query.
    pub(super) fn here_below_base(&self) -> String {
        self.here_without(&[]).split_off(self.base.len())
    }

    /// This page's URL without some parameters.
    pub(super) fn here_without(&self, dropped: &[&str]) -> String {
        match self.query_without(dropped).as_str() {
            "" => self.url(self.path(), &[]),
            query => format!("{}{}?{query}", self.base, self.path()),
        }
    }
}

/// Appends a parameter to a URL.
pub(super) fn with(url: &str, name: &str, value: impl AsRef<[u8]>) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}{name}={}", url::encoded(value.as_ref()))
}

/// A request that posted its session's CSRF token.
pub(super) struct Submission {
    pub(super) context: Context,
    /// What a confirmation showed: its messages, separated by spaces, or its subject's fingerprint.
    pub(super) picked: String,
}

impl FromRequest<Arc<Service>> for Submission {
    type Rejection = Response;

    async fn from_request(request: Request, service: &Arc<Service>) -> Result<Self, Response> {
        #[derive(Deserialize)]
        struct Fields {
            csrf: String,
            #[serde(default)]
            picked: String,
        }
        let (mut head, body) = request.into_parts();
        let context = Context::from_request_parts(&mut head, service)
            .await
            .map_err(IntoResponse::into_response)?;
        let form = Form::<Fields>::from_request(Request::from_parts(head, body), &()).await;
        if let Ok(Form(Fields { csrf, picked })) = form
            && context.user.has_signed(Purpose::Csrf, context.session.as_bytes(), &csrf)
        {
            return Ok(Self { context, picked });
        }
        Err((StatusCode::FORBIDDEN, "This form has expired. Go back and reload the page.")
            .into_response())
    }
}
