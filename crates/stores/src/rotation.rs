//! Follows the rotated credentials of a [`LoginSource`].

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use sendoff_core::Result;
use tokio::sync::watch;

use crate::driver::LoginSource;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub(crate) user: String,
    pub(crate) password: Option<Vec<u8>>,
}

/// Reads the credentials in one database's connection strings.
type Parse = fn(&str) -> Option<Credentials>;

#[derive(Default)]
pub(crate) struct Rotation {
    source: OnceLock<(Arc<dyn LoginSource>, Parse, Credentials)>,
    rotated: watch::Sender<Option<Credentials>>,
}

impl std::fmt::Debug for Rotation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rotation").finish_non_exhaustive()
    }
}

impl Rotation {
    /// A store with a login of its own keeps that login, because it may have other privileges.
    pub(crate) fn follow(&self, source: Arc<dyn LoginSource>, own: Credentials, parse: Parse) {
        if parse(source.first_url()).as_ref() == Some(&own) {
            self.source.get_or_init(|| (source, parse, own));
        }
    }

    /// The credentials that replace those in the store's URL.
    pub(crate) fn current(&self) -> Option<Credentials> {
        self.rotated.borrow().clone()
    }

    /// Connects, and tries once more if that fails and the credentials have changed. Any failure
    /// counts, because a pooler may report a wrong password as a protocol error.
    pub(crate) async fn connect<'a, T>(
        &self,
        connect: impl Fn() -> BoxFuture<'a, Result<T>>,
    ) -> Result<T> {
        let used = self.current();
        let error = match connect().await {
            Ok(connection) => return Ok(connection),
            Err(error) => error,
        };
        if let Some((source, parse, own)) = self.source.get()
            && let Some(new) = source.current_url().await.as_deref().and_then(parse)
            && new != *used.as_ref().unwrap_or(own)
        {
            self.rotated.send_replace(Some(new));
            return connect().await;
        }
        Err(error)
    }
}
