//! A key that keeps failing does not have its whole backlog rewritten at each failure.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::memory::{Act, MemoryPublisher, On};
use sendoff_core::relay::RelaySettings;
use sendoff_core::{Message, PublishError, Relay};
use tokio::time::timeout;

use super::database::{Kind, Server};

const MESSAGES: usize = 600;
const FAILURES: usize = 12;

async fn check(server: &Server) {
    let database = server.migrated_database().await;
    let mut session = database.session().await;
    session.run("CREATE TABLE releases (n integer)").await;
    let action = match database.kind {
        Kind::Postgres => {
            let body = "BEGIN INSERT INTO public.releases VALUES (1); RETURN NULL; END";
            session
                .run(&format!(
                    "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS '{body}'"
                ))
                .await;
            "WHEN (OLD.held AND NOT NEW.held) EXECUTE FUNCTION note()"
        }
        Kind::MySql => "INSERT INTO releases SELECT 1 FROM DUAL WHERE OLD.held AND NOT NEW.held",
        Kind::Sqlite => "WHEN OLD.held AND NOT NEW.held BEGIN INSERT INTO releases VALUES (1); END",
    };
    session
        .run(&format!("CREATE TRIGGER note AFTER UPDATE ON sendoff_outbox FOR EACH ROW {action}"))
        .await;

    let store = database.store();
    let messages = Vec::from_iter(
        (0..MESSAGES).map(|_| Message::builder("shop", "t").key("busy").build().unwrap()),
    );
    store.admin().send_all(&messages).await.unwrap();

    let publisher = Arc::new(MemoryPublisher::new());
    for message in messages.iter().step_by(10).take(FAILURES) {
        publisher.next(
            1,
            On::Id(message.id().to_owned()),
            Act::Refuse(PublishError::failed("the attempt fails")),
        );
    }
    let mut settings = RelaySettings::default();
    settings.backoff.first = Duration::from_millis(10);
    let relay =
        Relay::builder(store.outbox(), publisher.clone()).settings(settings).build().unwrap();
    timeout(Duration::from_secs(100), Box::pin(relay.run(publisher.delivered(MESSAGES))))
        .await
        .unwrap();

    assert_eq!(publisher.ids(), Vec::from_iter(messages.iter().map(Message::id)));
    let releases = session.count("releases").await;
    assert!((1..3 * MESSAGES).contains(&releases), "{releases} releases");
}

#[tokio::test]
async fn failures_do_not_multiply_the_releases_on_postgres() {
    check(&Server::postgres(&[])).await;
}

#[tokio::test]
async fn failures_do_not_multiply_the_releases_on_mysql() {
    check(&Server::mysql(&[])).await;
}

#[tokio::test]
async fn failures_do_not_multiply_the_releases_on_sqlite() {
    check(&Server::Sqlite(tempfile::tempdir().unwrap())).await;
}
