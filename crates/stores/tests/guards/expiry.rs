//! What the sweeps must spare, although it is old enough.

use std::time::Duration;

use sendoff_core::store::delivery::{Change, Update};
use sendoff_core::{ErrorKind, Message};

use super::fixture::{Shop, message};

impl Shop {
    /// Moves a time column back, on PostgreSQL together with the time of a key's next check.
    async fn age(&self, table: &str, column: &str, days: u64) {
        let is_postgres = self.address.starts_with("postgres:");
        let micros = Duration::from_hours(24 * days).as_micros();
        let by = if is_postgres { format!("interval '{days} days'") } else { micros.to_string() };

        let mut set = format!("{column} = {column} - {by}");
        if is_postgres && column == "sent_at" {
            set.push_str(&format!(", kept_at = kept_at - {by}"));
        }
        self.session().await.run(&format!("UPDATE {table} SET {set}")).await;
    }

    /// Whether a send refuses the message after a sweep.
    async fn refuses(&self, message: &Message) -> bool {
        self.store.outbox().sweep(100).await.unwrap();

        let sent = self.store.admin().send_all(std::slice::from_ref(message)).await;
        sent.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::Duplicate)).is_err()
    }

    async fn complete_all(&self) {
        let rows = self.claim().await;
        let results = Vec::from_iter(rows.iter().map(|row| Update::new(row, Change::Complete)));
        self.deliveries.update(&results).await.unwrap();
    }
}

async fn an_id_is_refused_until_its_delivery_and_inbox_row_are_gone(shop: &Shop) {
    let again = message("shop", "1");
    shop.append("1").await;
    let mut session = shop.session().await;
    session.run("DELETE FROM sendoff_outbox").await;

    shop.age("sendoff_message_key", "sent_at", 30).await;
    assert!(shop.refuses(&again).await, "its delivery waits");

    session.admit("billing", "shop", "1").await;
    shop.complete_all().await;
    shop.age("sendoff_message_key", "sent_at", 3).await;
    assert!(shop.refuses(&again).await, "the inbox has it");

    session.run("DELETE FROM sendoff_inbox").await;
    shop.age("sendoff_message_key", "sent_at", 3).await;
    assert!(!shop.refuses(&again).await);
}

async fn only_a_chosen_id_is_kept_for_other_databases_inboxes(shop: &Shop) {
    let mut session = shop.session().await;
    session.run("DELETE FROM sendoff_outbox_subscriber").await;

    let chosen = message("shop", "1");
    let generated = Message::builder("shop", "orders").build().unwrap();
    shop.store.admin().send_all(&[chosen.clone(), generated.clone()]).await.unwrap();
    session.run("DELETE FROM sendoff_outbox").await;

    shop.age("sendoff_message_key", "sent_at", 2).await;
    assert!(shop.refuses(&chosen).await);
    assert!(!shop.refuses(&generated).await);

    shop.age("sendoff_message_key", "sent_at", 7).await;
    assert!(!shop.refuses(&chosen).await);
}

/// The handler has committed, and its worker has been off ever since.
async fn the_inbox_row_of_a_waiting_delivery_is_not_swept(shop: &Shop) {
    shop.append("1").await;
    let mut session = shop.session().await;
    session.admit("billing", "shop", "1").await;
    session.admit("email", "shop", "1").await;
    shop.age("sendoff_inbox", "handled_at", 30).await;

    // On SQLite, an admission sweeps too.
    session.admit("email", "shop", "2").await;
    shop.store.outbox().sweep(100).await.unwrap();
    assert_eq!(session.count("sendoff_inbox WHERE id = '1'").await, 1);
    assert_eq!(session.count("sendoff_inbox WHERE consumer = 'billing'").await, 1);

    shop.complete_all().await;
    shop.store.outbox().sweep(100).await.unwrap();
    assert_eq!(session.count("sendoff_inbox WHERE id = '1'").await, 0);
}

run_on!([sqlite, mysql, postgres]:
    the_inbox_row_of_a_waiting_delivery_is_not_swept,
    an_id_is_refused_until_its_delivery_and_inbox_row_are_gone,
    only_a_chosen_id_is_kept_for_other_databases_inboxes,
);
