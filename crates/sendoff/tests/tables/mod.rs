//! External outbox tables: engines and layouts, on PostgreSQL and SQLite.

#![cfg(all(feature = "postgres", feature = "sqlite", feature = "formats"))]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

/// Generates one test per database for each named function.
macro_rules! on_both {
    ($($(#[$attribute:meta])* $name:ident),* $(,)?) => {
        mod postgres {
            $($(#[$attribute])* #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                super::$name(crate::tables::fixture::Database::postgres().await).await;
            })*
        }
        mod sqlite {
            $($(#[$attribute])* #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                super::$name(crate::tables::fixture::Database::sqlite()).await;
            })*
        }
    };
}

mod babelqueue;
mod batches;
mod fixture;
mod layouts;
mod marks;
mod messaging_relay;
mod messaging_reports;
mod messaging_sink;
mod monitoring;
mod running;
#[cfg(feature = "mysql")]
mod shapes;
mod statements;
