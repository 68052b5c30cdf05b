//! Outboxes on tables that are somebody else's: engines and layouts, on PostgreSQL and on SQLite.
//!
//! The numbers B1 to B29 are those of the behaviours that the tests of the layout `messaging`'s own
//! programs check; `docs/explanation/testing.md` lists where each is tested here.

#![cfg(all(feature = "postgres", feature = "sqlite", feature = "formats"))]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

/// Makes a test for each database of every function that is named.
macro_rules! on_both {
    ($($(#[$attribute:meta])* $name:ident),* $(,)?) => {
        mod postgres {
            $($(#[$attribute])* #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                super::$name(crate::tables::place::Place::postgres().await).await;
            })*
        }
        mod sqlite {
            $($(#[$attribute])* #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                super::$name(crate::tables::place::Place::sqlite()).await;
            })*
        }
    };
}

mod babelqueue;
mod batches;
mod layouts;
mod marks;
mod messaging_relay;
mod messaging_reports;
mod messaging_sink;
mod place;
mod running;
mod statements;
mod watched;
