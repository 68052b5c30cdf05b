//! The token that all clients of one URL share. It is fetched on a thread of its own, because
//! librdkafka asks on the thread that also delivers records and their reports.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::{Failure, Source, Token};
use crate::lock::lock;

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
const LIFETIME_MIN: Duration = Duration::from_secs(1);
const LIFETIME_MAX: Duration = Duration::from_secs(86_400);
/// Enough of a token to recognize it in a log line that was cut short.
const PREFIX_BYTES: usize = 16;

pub(in crate::kafka) struct Tokens {
    pub(in crate::kafka) source: Source,
    state: Mutex<State>,
    fetched: Condvar,
}

#[derive(Default)]
struct State {
    /// The latest token, and when it was requested.
    token: Option<(Token, Instant)>,
    /// Why the latest fetch failed, if it did.
    failure: Option<Failure>,
    next_fetch: Option<Instant>,
    backoff: Duration,
    is_fetching: bool,
}

impl State {
    fn is_valid(&self) -> bool {
        self.token.as_ref().is_some_and(|(token, at)| at.elapsed() < token.lifetime)
    }
}

impl Tokens {
    pub(in crate::kafka) fn new(source: Source) -> Arc<Self> {
        Arc::new(Self { source, state: Mutex::default(), fetched: Condvar::new() })
    }

    /// The latest token, expired or not. Starts a renewal if one is due, but never waits.
    pub(in crate::kafka) fn latest(self: &Arc<Self>) -> Option<String> {
        let mut state = lock(&self.state);
        if !state.is_fetching && state.next_fetch.is_none_or(|at| at <= Instant::now()) {
            let tokens = Arc::clone(self);
            let thread = std::thread::Builder::new().name("kafka-login".to_owned());
            state.is_fetching = thread.spawn(move || tokens.renew()).is_ok();
        }
        state.token.as_ref().map(|(token, _)| token.value.clone())
    }

    /// A token that has not expired. If there is none, waits for a fetch, which continues after
    /// `timeout`.
    pub(in crate::kafka) fn valid(self: &Arc<Self>, timeout: Duration) -> Option<String> {
        self.latest();
        let waits = |state: &mut State| state.is_fetching && !state.is_valid();
        let waited = self.fetched.wait_timeout_while(lock(&self.state), timeout, waits);
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.token.as_ref().filter(|_| state.is_valid()).map(|(token, _)| token.value.clone())
    }

    /// Why there is no valid token, if there is none.
    pub(in crate::kafka) fn failure(&self) -> Option<Failure> {
        let state = lock(&self.state);
        let pending = || state.is_fetching.then(|| self.source.unreachable("no response yet"));
        state.failure.clone().or_else(pending).filter(|_| !state.is_valid())
    }

    /// Renews early after a broker's refusal: the token may be revoked, or its key replaced.
    pub(in crate::kafka) fn refused(&self) {
        let mut state = lock(&self.state);
        if let (Some((_, at)), None) = (&state.token, &state.failure) {
            state.next_fetch = state.next_fetch.min(Some(*at + BACKOFF_MAX));
        }
    }

    /// `text` up to the token, in case a broker quotes it.
    pub(in crate::kafka) fn before_token<'a>(&self, text: &'a str) -> &'a str {
        let state = lock(&self.state);
        let Some((Token { value, .. }, _)) = &state.token else { return text };
        let prefix = value.get(..PREFIX_BYTES).unwrap_or(value);
        text.split_once(prefix).map_or(text, |(before, _)| before)
    }

    fn renew(&self) {
        let requested = Instant::now();
        let fetched = self.fetch();
        let mut state = lock(&self.state);
        match fetched {
            Ok(Token { value, lifetime }) => {
                let lifetime = lifetime.clamp(LIFETIME_MIN, LIFETIME_MAX);
                *state = State {
                    token: Some((Token { value, lifetime }, requested)),
                    next_fetch: Some(requested + lifetime / 2),
                    ..State::default()
                };
            }
            Err(failure) => {
                // Nothing else reports this while the old token works.
                if state.token.is_some() {
                    let Failure { detail, advice, .. } = &failure;
                    tracing::warn!(error = %detail, advice, "failed to renew the Kafka token");
                }
                state.backoff = (state.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
                state.next_fetch = Some(Instant::now() + state.backoff);
                state.failure = Some(failure);
                state.is_fetching = false;
            }
        }
        self.fetched.notify_all();
    }

    fn fetch(&self) -> Result<Token, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| self.source.unreachable(&error.to_string()))?;
        let fetched = runtime
            .block_on(async { tokio::time::timeout(FETCH_TIMEOUT, self.source.fetch()).await });
        // Dropping it would wait for a stuck DNS lookup.
        runtime.shutdown_background();
        let late = |_| self.source.unreachable(&format!("no response within {FETCH_TIMEOUT:?}"));
        fetched.map_err(late)?
    }
}

#[cfg(test)]
mod tests {
    use sendoff_core::backend::Options;

    use super::*;

    #[test]
    fn a_refused_token_is_renewed_early_and_never_quoted() {
        let given = [("token.endpoint.url", "http://127.0.0.1"), ("client.id", "shop")];
        let given = given.map(|(name, value)| (format!("sasl.oauthbearer.{name}"), value.into()));
        let source = Source::take(&mut given.into(), &Options::default(), false);
        let (tokens, now) = (Tokens::new(source.unwrap().unwrap()), Instant::now());
        let token = Token { value: "hush".repeat(200), lifetime: LIFETIME_MAX };
        let next_fetch = Some(now + LIFETIME_MAX / 2);
        *lock(&tokens.state) = State { token: Some((token, now)), next_fetch, ..State::default() };
        tokens.refused();
        assert_eq!(lock(&tokens.state).next_fetch, Some(now + BACKOFF_MAX));
        assert_eq!(tokens.before_token(&format!("bad token {}", "hush".repeat(9))), "bad token ");
    }
}
