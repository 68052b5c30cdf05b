//! Runs every block of the README and of `docs/` as a reader would, and compares what it prints.
//!
//! A page is one session: its blocks run one after another in one shell, in a folder of its own,
//! with `sendoff` on the PATH, `DATABASE_URL` naming an empty PostgreSQL database and `NATS_URL` a
//! NATS server. [`page`] says how blocks are written, [`session`] how they run, [`output`] how
//! their output is compared. Rust blocks are doc tests of the crate `sendoff-examples`.

mod output;
mod page;
mod session;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use page::Page;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// One test per page, so that pages run in parallel and a failure names its page.
macro_rules! pages {
    ($($name:ident: $path:literal),* $(,)?) => {
        const PAGES: &[&str] = &[$($path),*];

        $(
            #[test]
            fn $name() {
                let page = Page::read(&root(), $path).unwrap();
                if let Err(failure) = session::run(&page) {
                    panic!("{failure}");
                }
            }
        )*
    };
}

pages! {
    the_readme_does_what_it_says: "README.md",
    the_tutorial_does_what_it_says: "docs/relay/tutorial.md",
    the_barriers_tutorial_does_what_it_says: "docs/barriers/tutorial.md",
    the_scripts_tutorial_does_what_it_says: "docs/scripts/tutorial.md",
    csv_and_xml_in_scripts_work: "docs/scripts/documents.md",
    http_and_secrets_in_scripts_work: "docs/scripts/http.md",
    the_script_tools_work: "docs/scripts/tools.md",
    the_python_tutorial_does_what_it_says: "docs/guide/tutorial-python.md",
    the_typescript_tutorial_does_what_it_says: "docs/guide/tutorial-typescript.md",
    handling_failures_works: "docs/guide/failures.md",
    tracking_messages_works: "docs/guide/track-messages.md",
    testing_handlers_works: "docs/guide/testing.md",
    deploying_workers_works: "docs/guide/deploy-workers.md",
    waiting_for_acknowledgements_works: "docs/barriers/acknowledgements.md",
    sending_from_any_language_works: "docs/languages/others.md",
    securing_the_database_works: "docs/operations/security.md",
    using_postgres_works: "docs/operations/postgres.md",
    using_a_migration_tool_works: "docs/operations/migration-tools.md",
    relaying_from_the_wal_works: "docs/tables/wal.md",
    emitting_through_the_wal_works: "docs/relay/emit.md",
    running_the_relay_works: "docs/relay/run.md",
    choosing_a_policy_works: "docs/relay/hold-policies.md",
    sending_to_several_targets_works: "docs/relay/several-targets.md",
    watching_the_relay_works: "docs/relay/monitor.md",
    using_the_console: "docs/guide/console.md",
    receiving_from_a_broker_works: "docs/relay/receive-from-a-broker.md",
    consuming_works: "docs/relay/inbox.md",
    consuming_over_http_works: "docs/relay/consume-over-http.md",
    using_webhooks_works: "docs/relay/webhooks.md",
    using_rabbitmq_works: "docs/relay/rabbitmq.md",
    using_redis_works: "docs/relay/redis.md",
    using_kafka_works: "docs/relay/kafka.md",
    using_mysql_works: "docs/operations/mysql.md",
    using_nats_works: "docs/relay/nats.md",
    replacing_a_debezium_router_works: "docs/tables/replace-debezium.md",
    relaying_babelqueue_outbox_works: "docs/relay/babelqueue.md",
    relaying_a_table_of_ones_own_works: "docs/tables/tutorial.md",
    acting_on_messages_works: "docs/guide/act-on-messages.md",
    restoring_from_a_backup_works: "docs/operations/restore.md",
    the_settings_are_as_the_reference_says: "docs/reference/configuration.md",
    the_layouts_are_as_the_reference_says: "docs/tables/layouts.md",
    the_sql_is_as_the_reference_says: "docs/reference/sql.md",
}

#[test]
fn every_page_with_blocks_is_run() {
    let mut found = BTreeSet::new();
    for path in page::all(&root()).unwrap() {
        let page = Page::read(&root(), &path).unwrap();
        if page.blocks.iter().any(page::Block::runs) {
            found.insert(path);
        }
    }
    let listed: BTreeSet<String> = PAGES.iter().map(|&path| path.to_owned()).collect();
    assert_eq!(found, listed, "the pages that have blocks to run, and those listed in main.rs");
}

#[test]
fn a_block_that_does_not_run_says_why() {
    for path in page::all(&root()).unwrap() {
        let page = Page::read(&root(), &path).unwrap();
        for block in &page.blocks {
            if let Some(reason) = &block.no_run {
                println!("{path}:{}: not run: {reason}", block.line);
                assert!(reason.len() > 10, "{path}:{}: `{reason}` is no reason", block.line);
            }
        }
    }
}
