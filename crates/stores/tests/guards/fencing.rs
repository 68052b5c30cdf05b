//! A handler's transaction and another session's change of its delivery exclude each other.

use std::sync::Arc;

use mysql_async::prelude::Queryable;
use sendoff_core::consumer::{DeliveryClaim, Isolation, Step};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::store::delivery::{Change, DeliveryRow, Release, Update};
use sendoff_stores::mysql::steps_by_mysql_async;
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};

use super::fixture::{Shop, ids, message};

const READ: &str = "SELECT count(*) FROM invoices";
const WRITE: &str = "INSERT INTO invoices VALUES (1)";

/// A handler that takes its snapshot, loses its claim, and then writes.
fn overtaken_handler(shop: &Shop, row: &DeliveryRow, keeps_claim: bool) -> Arc<dyn Step> {
    let other_worker = Arc::new(Shop::open(&shop.address));
    let mut release = Release::default();
    release.keeps_claim = keeps_claim;
    let release = Update::new(row, release.into());
    let take_over = move || {
        let other_worker = Arc::clone(&other_worker);
        let release = release.clone();
        async move {
            assert_eq!(other_worker.deliveries.update(&[release]).await.unwrap(), [true]);
        }
    };

    if shop.is_mysql() {
        let pool = mysql_async::Pool::new(shop.address.as_str());
        return steps_by_mysql_async(pool, move |transaction, _| {
            let takeover = take_over();
            Box::pin(async move {
                transaction.query_drop(READ).await?;
                takeover.await;
                Ok(transaction.query_drop(WRITE).await?)
            })
        });
    }

    let store = PostgresStore::new(&shop.address, PostgresOptions::default()).unwrap();
    store.steps(1, move |transaction, _| {
        let takeover = take_over();
        Box::pin(async move {
            transaction.batch_execute(READ).await?;
            takeover.await;
            Ok(transaction.batch_execute(WRITE).await?)
        })
    })
}

/// The transaction's snapshot may still show the claim.
async fn a_handler_that_lost_its_claim_cannot_commit_at_any_isolation_level(shop: &Shop) {
    let billing = ConsumerName::new("billing").unwrap();
    let mut session = shop.session().await;
    session.run("CREATE TABLE invoices (number int)").await;
    shop.append("1").await;
    shop.claim().await;

    for level in [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable] {
        for keeps_claim in [false, true] {
            let row = shop.rows().await.remove(0);
            let mut claim = DeliveryClaim::new(row.seq, row.claim.unwrap());
            claim.isolation = Some(level);

            let handler = overtaken_handler(shop, &row, keeps_claim);
            let result = handler.handle_claimed(&billing, &message("shop", "1"), &claim).await;

            assert!(result.is_err(), "a handler committed without its claim, at {level:?}");
            assert_eq!(session.count("invoices").await, 0);

            // The driver rolls back in the background. Until then, a claim would skip the locked row.
            session.run("SELECT seq FROM sendoff_outbox_delivery FOR UPDATE").await;

            if keeps_claim {
                assert_eq!(ids(&shop.claim().await), "", "a timed-out claim blocks its delivery");
                let release = [Update::new(&row, Release::default().into())];
                assert_eq!(shop.deliveries.update(&release).await.unwrap(), [true]);
            }
            assert_eq!(ids(&shop.claim().await), "1");
        }
    }
}

run_on!([mysql, postgres]: a_handler_that_lost_its_claim_cannot_commit_at_any_isolation_level);

/// Between its check and its commit, a handler must not lose its delivery.
#[tokio::test]
async fn a_checked_claim_lasts_until_the_commit_on_postgres() {
    let shop = Shop::postgres().await;
    shop.append("1").await;
    let row = shop.claim().await.remove(0);

    let mut handler = shop.session().await;
    let check = format!("SELECT sendoff_delivery_check_claim({}, {})", row.seq, row.claim.unwrap());
    handler.run("BEGIN").await;
    handler.run(&check).await;

    let discard = [Update::new(&row, Change::Discard)];
    assert_eq!(shop.deliveries.update(&discard).await.unwrap(), [false]);

    let release = [Update::new(&row, Release::default().into())];
    assert_eq!(shop.deliveries.update(&release).await.unwrap(), [false]);
    assert_eq!(ids(&shop.claim().await), "", "another worker took the delivery over");
}
