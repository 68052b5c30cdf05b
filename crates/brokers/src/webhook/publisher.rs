//! The webhook publisher, which sends one signed request per attempt.

use std::fmt;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{
    AUTHORIZATION, CONTENT_LENGTH, HOST, HeaderMap, HeaderValue, LOCATION, PROXY_AUTHORIZATION,
    RETRY_AFTER, USER_AGENT,
};
use hyper::{Method, Request, Response};
use sendoff_core::publisher::{PublishClass, PublisherLimits};
use sendoff_core::{Error, Message, PublishError, Publisher, Result};
use tokio::sync::{Semaphore, watch};
use url::Url;

use crate::tls::TlsFiles;
use crate::webhook::WebhookOptions;
use crate::webhook::address::{WebhookAddress, host_and_port, origin, path_and_query, shown};
use crate::webhook::answer::{self, Disposition};
use crate::webhook::connection::{Connection, Dial, Failure};
use crate::webhook::deadline::Deadline;
use crate::webhook::extras::WebhookExtras;
use crate::webhook::headers::{render, webhook_id};
use crate::webhook::network::Private;
use crate::webhook::pace::Pace;
use crate::webhook::pool::Pool;
use crate::webhook::redirect::{self, Redirects};
use crate::webhook::refusals::Refusals;
use crate::webhook::secret::WebhookSecret;
use crate::webhook::tls::{CHECK_CERTIFICATE, Tls};

pub(super) const AGENT: HeaderValue =
    HeaderValue::from_static(concat!("sendoff/", env!("CARGO_PKG_VERSION")));

/// Posts messages to one URL. See [`crate::webhook`] for the request format and how responses are
/// classified.
pub struct WebhookPublisher {
    address: WebhookAddress,
    shown: String,
    options: WebhookOptions,
    extras: WebhookExtras,
    tls: Option<Tls>,
    /// For other origins, without the client certificate.
    redirect_tls: Option<Tls>,
    /// The last new TLS connection ended without a response. Some receivers refuse a certificate
    /// without an alert, which only an idle connection can tell from a crash that a message causes.
    may_be_refused: AtomicBool,
    /// Limits concurrent publishes.
    permits: Semaphore,
    pace: Pace,
    pool: Pool,
    refusals: Mutex<Refusals>,
    deadline: Deadline,
    closed: watch::Sender<bool>,
}

impl WebhookPublisher {
    /// Creates a publisher and loads the trusted certificates. It connects at the first publish.
    ///
    /// ```
    /// use sendoff_brokers::webhook::{WebhookOptions, WebhookPublisher, WebhookSecret};
    /// use sendoff_core::Publisher;
    ///
    /// let options = WebhookOptions {
    ///     secrets: WebhookSecret::parse_list("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")?,
    ///     ..WebhookOptions::default()
    /// };
    /// let publisher = WebhookPublisher::new("http://127.0.0.1:8080/hooks", options)?;
    /// assert_eq!(publisher.address(), "http://127.0.0.1:8080/***435632");
    /// # Ok::<(), sendoff_core::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] for a malformed URL, options out of range, and for TLS
    /// without a certificate to trust.
    pub fn new(url: &str, options: WebhookOptions) -> Result<Self> {
        Self::with_extras(url, options, WebhookExtras::default())
    }

    /// Like [`WebhookPublisher::new`], with a token, headers, client certificate or proxy.
    ///
    /// # Errors
    /// As for `new`, and if the client certificate is unusable or credentials are given twice.
    pub fn with_extras(
        url: &str,
        options: WebhookOptions,
        mut extras: WebhookExtras,
    ) -> Result<Self> {
        let address = WebhookAddress::parse(url)?;
        let refused = |what: &str| Err(Error::invalid("preparing a webhook", what));
        if !(1..=Semaphore::MAX_PERMITS).contains(&options.in_flight_max) {
            return refused("in_flight_max must be at least 1");
        }
        if options.connect_timeout.is_zero() || options.answer_timeout.is_zero() {
            return refused("connect_timeout and answer_timeout must be greater than zero");
        }
        if options.secrets.len() > WebhookSecret::MAX {
            return refused("too many secrets");
        }
        if let Some(basic) = address.authorization()
            && extras.headers.insert(AUTHORIZATION, basic.clone()).is_some()
        {
            return refused(
                "the URL has a user, and a bearer token or Authorization header is set too; remove one",
            );
        }
        let connector = |needed: bool, client| {
            let files = TlsFiles { ca: options.ca_file.clone(), client };
            needed.then(|| Tls::new(files)).transpose()
        };
        Ok(Self {
            shown: address.to_string(),
            tls: connector(address.url().scheme() == "https", extras.client_certificate.clone())?,
            redirect_tls: connector(options.redirects == Redirects::Follow, None)?,
            may_be_refused: AtomicBool::new(false),
            permits: Semaphore::new(options.in_flight_max),
            pace: Pace::default(),
            pool: Pool::default(),
            refusals: Mutex::default(),
            deadline: Deadline::new(options.answer_timeout),
            closed: watch::Sender::new(false),
            address,
            options,
            extras,
        })
    }

    /// Adds the timestamp, signature and user agent for one attempt.
    fn sign(
        &self,
        mut headers: HeaderMap,
        id: &str,
        body: &[u8],
    ) -> Result<HeaderMap, PublishError> {
        let timestamp = self.options.clock.now().as_second().to_string();
        let secrets = self.options.secrets.iter();
        let signatures: Vec<String> = secrets.map(|one| one.sign(id, &timestamp, body)).collect();
        let value = |text: &str| {
            HeaderValue::try_from(text)
                .map_err(|_| PublishError::permanent("cannot sign the request"))
        };
        headers.insert("webhook-timestamp", value(&timestamp)?);
        if !signatures.is_empty() {
            headers.insert("webhook-signature", value(&signatures.join(" "))?);
        }
        headers.insert(USER_AGENT, AGENT);
        Ok(headers)
    }

    fn request(
        &self,
        url: &Url,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, PublishError> {
        // The target's URL was validated when parsed, but a redirect's may be invalid.
        let dial = self.dial(url);
        let forwarder = dial.forwarder(url);
        let path = path_and_query(url).and_then(|path| match forwarder {
            Some(_) => format!("{}{path}", origin(url)).parse(),
            None => Ok(path),
        });
        let (Ok(path), Ok(host)) = (path, host_and_port(url)) else {
            return Err(PublishError::unreachable(format!(
                "{} is not a valid request URI; correct the address",
                shown(url)
            )));
        };
        let length = HeaderValue::from(body.len());
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = path;
        *request.headers_mut() = headers.clone();
        request.headers_mut().insert(HOST, host);
        // hyper omits it for an empty body, which many servers refuse.
        request.headers_mut().insert(CONTENT_LENGTH, length);
        if self.is_targets_own(url) {
            request.headers_mut().extend(self.extras.headers.clone());
        }
        if let Some(credentials) = forwarder.and_then(WebhookAddress::authorization) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, credentials.clone());
        }
        Ok(request)
    }

    /// Posts to the target, following permitted redirects until there is a final response.
    async fn post(&self, id: &str, headers: &HeaderMap, body: &Bytes) -> Result<(), PublishError> {
        let mut url = self.address.url().clone();
        let mut hops = 0;
        loop {
            let request = self.request(&url, headers, body.clone())?;
            let (mut connection, answer) = self.exchange(&url, request).await?;
            let (status, answered) = (answer.status(), answer.headers());
            let retry_after = answered.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
            let seen = shown(&url);
            let disposition = answer::read(status, retry_after, &seen, self.options.clock.now());
            let to = matches!(disposition, Disposition::Moved).then(|| {
                redirect::next(&url, status, answered.get(LOCATION), self.options.redirects, hops)
            });
            let mut excerpt = Vec::new();
            if connection.finish(answer, &mut excerpt).await && self.is_targets_own(&url) {
                self.pool.give_back(connection);
            }
            let target_failure = match (disposition, to) {
                (Disposition::Done, _) => return Ok(()),
                (Disposition::Refused(error), _) => return Err(error.with_response(&excerpt)),
                (Disposition::TargetFailure(detail), _) => detail,
                (Disposition::Moved, Some(Ok(next))) => {
                    url = next;
                    hops += 1;
                    continue;
                }
                (Disposition::Moved, Some(Err(why))) => {
                    format!("{seen} answered {}: {why}", answer::named(status))
                }
                (Disposition::Moved, None) => format!("{seen} answered {}", answer::named(status)),
            };
            return Err(self
                .rejection(id, status.as_u16(), target_failure)
                .with_response(&excerpt));
        }
    }

    /// Classifies a response that may concern this message or all of them.
    fn rejection(&self, id: &str, status: u16, detail: String) -> PublishError {
        if self.options.one_message {
            return match status {
                400 | 410 if self.options.secrets.is_empty() => PublishError::permanent(detail),
                _ => PublishError::failed(detail),
            };
        }
        let error = self.refusals(|refusals| refusals.refused(id.to_owned(), detail));
        match (status, error.class()) {
            // An overloaded receiver rejects messages at random.
            (503, PublishClass::Unreachable) => error,
            // Repetition alone must not let wrong credentials or an outage use up attempts.
            (400 | 401 | 407 | 410 | 495 | 496 | 503, _) | (_, PublishClass::Unreachable) => {
                error.ambiguous()
            }
            _ => error,
        }
    }

    /// Sends a request on a pooled connection, or on a new one.
    async fn exchange(
        &self,
        url: &Url,
        mut request: Request<Full<Bytes>>,
    ) -> Result<(Connection, Response<Incoming>), PublishError> {
        let lost = |why: String| {
            PublishError::new(
                PublishClass::Lost,
                format!("{}: {why}; it is unknown whether the message arrived", shown(url)),
            )
        };
        while self.is_targets_own(url)
            && let Some(mut connection) = self.pool.take().await
        {
            match connection.exchange(request).await {
                Ok(answer) => return Ok((connection, answer)),
                Err(Failure::Lost(why) | Failure::Refused(why)) => return Err(lost(why)),
                // The connection closed while idle and nothing was written, so retry.
                Err(Failure::NotSent(unsent)) => request = *unsent,
            }
        }
        let mut connection = self.connect(url).await?;
        let failure = match connection.exchange(request).await {
            Ok(answer) => return Ok((connection, answer)),
            Err(failure) => failure,
        };
        self.may_be_refused.store(true, Relaxed);
        let hint =
            self.extras.client_certificate.as_ref().map(|_| format!("; {CHECK_CERTIFICATE}"));
        let hint = hint.unwrap_or_default();
        Err(match failure {
            Failure::Refused(why) => self.dial(url).refused(url, why),
            Failure::Lost(why) => lost(why + &hint),
            Failure::NotSent(_) => PublishError::unreachable(format!(
                "the connection to {} ended; the message was not sent{hint}",
                origin(url)
            )),
        })
    }

    async fn connect(&self, url: &Url) -> Result<Connection, PublishError> {
        let dial = self.dial(url);
        let mut connection = Connection::open(url, dial).await?;
        // Cleared first, or a publish timeout shorter than the check would never get past it.
        if url.scheme() == "https"
            && self.may_be_refused.swap(false, Relaxed)
            && let Err(why) = connection.check_accepted().await
        {
            self.may_be_refused.store(true, Relaxed);
            return Err(dial.refused(url, why));
        }
        Ok(connection)
    }

    /// Connects to the target's host and sends nothing.
    ///
    /// # Errors
    /// If connecting fails.
    pub(super) async fn reach(&self) -> Result<(), PublishError> {
        let url = self.address.url();
        self.may_be_refused.store(true, Relaxed);
        self.connect(url).await.map(drop)
    }

    fn dial(&self, url: &Url) -> Dial<'_> {
        let allows_private = match self.options.private {
            Private::Always => true,
            Private::Target => self.is_targets_own(url),
            Private::Never => false,
        };
        Dial {
            tls: if self.is_targets_own(url) { &self.tls } else { &self.redirect_tls }.as_ref(),
            proxy: self.extras.proxy.as_ref(),
            public_only: !allows_private,
            timeout: self.options.connect_timeout,
            one_message: self.options.one_message,
        }
    }

    fn is_targets_own(&self, url: &Url) -> bool {
        url.origin() == self.address.url().origin()
    }

    fn refusals<T>(&self, operation: impl FnOnce(&mut Refusals) -> T) -> T {
        operation(&mut self.refusals.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Awaits `publish` unless the publisher is closed meanwhile.
    async fn unless_closed(
        &self,
        publish: impl Future<Output = Result<(), PublishError>>,
    ) -> Result<(), PublishError> {
        let mut closed = self.closed.subscribe();
        let closing = async {
            // This cannot fail while `self` holds the sender.
            drop(closed.wait_for(|closed| *closed).await);
        };
        tokio::select! {
            biased;
            () = closing => Err(PublishError::new(
                PublishClass::Lost,
                "the publisher was closed; it is unknown whether the message arrived",
            )),
            outcome = publish => outcome,
        }
    }
}

#[async_trait]
impl Publisher for WebhookPublisher {
    fn address(&self) -> &str {
        &self.shown
    }

    fn limits(&self) -> PublisherLimits {
        let paced = if self.extras.is_paced { self.pace.limit() } else { usize::MAX };
        let in_flight_max = self.options.in_flight_max.min(paced);
        PublisherLimits { in_flight_max, ..PublisherLimits::default() }
    }

    fn default_timeout(&self) -> Option<Duration> {
        (!self.extras.keeps_relay_timeout).then_some(self.options.answer_timeout)
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        let permit = self.permits.acquire().await;
        if permit.is_err() || *self.closed.borrow() {
            return Err(PublishError::unreachable("the publisher is closed"));
        }
        let id = webhook_id(message);
        let headers =
            self.sign(render(message, self.extras.content_type.as_ref())?, &id, message.body())?;
        let timeout = self.options.answer_timeout;
        let _request = self.pace.begin();
        let posting = self.deadline.run(Box::pin(self.post(&id, &headers, message.body())));
        self.unless_closed(async {
            posting.await.unwrap_or_else(|| {
                Err(PublishError::new(
                    PublishClass::TimedOut,
                    format!(
                        "{} did not answer within {timeout:?}; it is unknown whether the message \
                         arrived",
                        self.shown
                    ),
                ))
            })
        })
        .await?;
        self.refusals(Refusals::confirmed);
        Ok(())
    }

    /// Closes the idle connections. A cancelled publish has already closed its own, and running
    /// publishes continue.
    async fn reset(&self) {
        self.pool.clear();
    }

    async fn close(&self) {
        self.closed.send_replace(true);
        self.permits.close();
        self.pool.clear();
    }
}

impl fmt::Debug for WebhookPublisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebhookPublisher")
            .field("address", &self.address)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
