//! The guards of the delivery SQL that only a second session, a crash or a changed row can show.
//!
//! The delivery suite has those that a store's own calls can show.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

/// Runs each case with a new [`fixture::Shop`] on each of the databases.
macro_rules! run_on {
    ($databases:tt: $($case:ident),* $(,)?) => {
        $(run_on!(@case $case $databases);)*
    };
    (@case $case:ident [$($database:ident),*]) => {
        mod $case {
            $(
                #[tokio::test]
                async fn $database() {
                    let shop = crate::guards::fixture::Shop::$database().await;
                    Box::pin(super::$case(&shop)).await;
                }
            )*
        }
    };
}

mod durability;
mod expiry;
mod fencing;
mod fixture;
mod inbox_records;
mod locks;
mod mysql_settings;
mod recovery;
mod session;
mod writes;
