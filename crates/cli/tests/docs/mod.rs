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
    the_tutorial_does_what_it_says: "docs/tutorial/first-outbox.md",
    the_barriers_tutorial_does_what_it_says: "docs/tutorial/first-barrier.md",
    the_scripts_tutorial_does_what_it_says: "docs/tutorial/first-script.md",
    csv_and_xml_in_scripts_work: "docs/reference/script-documents.md",
    http_and_secrets_in_scripts_work: "docs/reference/script-http.md",
    the_script_tools_work: "docs/reference/script-tools.md",
    the_python_tutorial_does_what_it_says: "docs/tutorial/python.md",
    the_typescript_tutorial_does_what_it_says: "docs/tutorial/typescript.md",
    handling_failures_works: "docs/how-to/handle-failures.md",
    testing_handlers_works: "docs/how-to/test-handlers.md",
    deploying_workers_works: "docs/how-to/deploy-workers.md",
    waiting_for_acknowledgements_works: "docs/how-to/barriers.md",
    sending_from_any_language_works: "docs/how-to/send-from-any-language.md",
    securing_the_database_works: "docs/how-to/secure-the-database.md",
    using_postgres_works: "docs/how-to/use-postgres.md",
    using_a_migration_tool_works: "docs/how-to/use-your-migration-tool.md",
    relaying_from_the_wal_works: "docs/how-to/relay-from-the-wal.md",
    emitting_through_the_wal_works: "docs/how-to/emit-through-the-wal.md",
    running_the_relay_works: "docs/how-to/run-the-relay.md",
    choosing_a_policy_works: "docs/how-to/choose-a-policy.md",
    sending_to_several_targets_works: "docs/how-to/send-to-several-targets.md",
    watching_the_relay_works: "docs/how-to/watch-the-relay.md",
    using_the_console: "docs/how-to/use-the-console.md",
    consuming_works: "docs/how-to/consume-once.md",
    consuming_over_http_works: "docs/how-to/consume-over-http.md",
    using_webhooks_works: "docs/how-to/use-webhooks.md",
    using_rabbitmq_works: "docs/how-to/use-rabbitmq.md",
    using_redis_works: "docs/how-to/use-redis.md",
    using_kafka_works: "docs/how-to/use-kafka.md",
    using_mysql_works: "docs/how-to/use-mysql.md",
    using_nats_works: "docs/how-to/use-nats.md",
    replacing_a_debezium_router_works: "docs/how-to/replace-a-debezium-router.md",
    relaying_babelqueue_outbox_works: "docs/how-to/babelqueue.md",
    relaying_a_table_of_ones_own_works: "docs/how-to/relay-your-own-table.md",
    acting_on_messages_works: "docs/how-to/act-on-messages.md",
    restoring_from_a_backup_works: "docs/how-to/restore-from-a-backup.md",
    the_settings_are_as_the_reference_says: "docs/reference/configuration.md",
    the_layouts_are_as_the_reference_says: "docs/reference/layouts.md",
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
