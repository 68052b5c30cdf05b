//! A single run while the table is being written.

use std::time::Duration;

use sendoff_core::memory::{Act, On};
use tokio::time::sleep;

use super::{Shop, insert};

#[tokio::test]
async fn it_ends_although_a_later_message_is_always_in_flight() {
    let shop = Shop::ready().await;
    shop.target.always(On::Any, Act::Delay(Duration::from_secs(1)));
    shop.sql(&insert("a1")).await;
    let write = async {
        for n in 0..u32::MAX {
            shop.sql(&format!("INSERT INTO outboxevent VALUES ('{n}', '{n}')")).await;
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = write => unreachable!("the writer does not stop"),
        _ = shop.drain() => assert!(shop.target.ids().contains(&"a1".to_owned())),
    }
}
