//! What a test's `drain` waits for.

#![allow(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use sendoff_core::Message;
use sendoff_core::store::delivery::{
    BATCH_HEADER, DeliveryFilter, DeliveryState, Release, Subscribers, Update,
};
use sendoff_core::worker::has_work;

use crate::worker::{SECOND, Shop};

#[tokio::test(start_paused = true)]
async fn a_member_that_was_put_off_is_work_but_its_backoff_is_not() {
    let shop = Shop::with("").await;
    let deliveries = shop.store.deliveries().unwrap();
    let import = Subscribers::one("import", vec!["row".parse().unwrap()]);
    deliveries.register(&import, SECOND).await.unwrap();

    // Another subscriber's worker makes the delivery.
    let member = Message::builder("shop", "row").header(BATCH_HEADER, "b").build().unwrap();
    shop.store.admin().send_all(&[member]).await.unwrap();
    shop.run(&shop.email(async |_, _, _| Ok(())), 1).await;
    let rows = deliveries.list(&DeliveryFilter::first(1)).await.unwrap();

    for (state, is_work) in [(DeliveryState::Waiting, true), (DeliveryState::Retrying, false)] {
        let mut release = Release::default();
        release.state = Some(state);
        release.wait = SECOND / 5;
        deliveries.update(&[Update::new(&rows[0], release.into())]).await.unwrap();

        assert_eq!(has_work(&shop.store, &["import".to_owned()]).await.unwrap(), is_work);
    }
}
