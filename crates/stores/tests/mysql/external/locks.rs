//! How claims meet senders, other sessions and other relays.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use sendoff_core::ErrorKind;
use sendoff_core::store::{ClaimRequest, ClaimStore};
use sendoff_stores::{Mapping, Sharing};

use super::{Database, ids, letters, published, request};

#[tokio::test]
async fn claims_and_senders_do_not_wait_for_each_other() {
    let deleting = Mapping { status: None, published_at: None, ..letters() };
    for (mapping, sharing) in
        [(letters(), Sharing::Alone), (letters(), Sharing::Rows), (deleting, Sharing::Alone)]
    {
        let database = Database::new();
        let mut sender = database.connect().await;
        let insert = "INSERT INTO letters (about) VALUES ('t')";
        let begin = format!("SET innodb_lock_wait_timeout = 1; BEGIN; {insert}");
        sender.query_drop(begin).await.unwrap();
        database.insert(&["a", "b"]);
        let engine = database.open(mapping, sharing);
        let claim = engine.claim(&request(9)).await.unwrap().unwrap();
        assert_eq!(ids(&*claim), ["2", "3"]);
        // A gap lock would block this one.
        sender.query_drop(insert).await.unwrap();
        let marks = published(&*claim);
        assert_eq!(claim.mark(&marks).await.unwrap().published, 2);

        sender.query_drop("COMMIT").await.unwrap();
        let late = ids(&*engine.claim(&request(9)).await.unwrap().unwrap());
        assert_eq!((late.len(), late[0].as_str()), (2, "1"));
    }
}

#[tokio::test]
async fn a_locked_row_is_skipped_only_by_relays_that_share_rows() {
    let database = Database::new();
    database.insert(&["a", "a", "a"]);
    let mut other = database.connect().await;
    other.query_drop("BEGIN; UPDATE letters SET tries = 0 WHERE no = 2").await.unwrap();
    let alone = database.open(letters(), Sharing::Alone);
    let claim = alone.claim(&request(9)).await.unwrap().unwrap();
    assert_eq!(ids(&*claim), ["1"]);
    let marks = published(&*claim);
    claim.mark(&marks).await.unwrap();
    assert_eq!(alone.claim(&request(9)).await.err().unwrap().kind(), ErrorKind::Locked);
    let sharing = database.open(letters(), Sharing::Rows);
    assert_eq!(ids(&*sharing.claim(&request(9)).await.unwrap().unwrap()), ["3"]);
}

#[tokio::test]
async fn relays_take_turns_unless_they_share_rows() {
    let (database, elsewhere) = (Database::new(), Database::new());
    database.insert(&["a", "b", "c"]);
    elsewhere.insert(&["a"]);
    let [one, two] = [(); 2].map(|()| database.open(letters(), Sharing::Alone));
    let claim = one.claim(&request(1)).await.unwrap().unwrap();
    assert!(two.claim(&request(1)).await.unwrap().is_none());
    let same_name = elsewhere.open(letters(), Sharing::Alone);
    assert!(same_name.claim(&request(1)).await.unwrap().is_some());
    let marks = published(&*claim);
    claim.mark(&marks).await.unwrap();
    let claim = two.claim(&request(1)).await.unwrap().unwrap();
    assert_eq!(ids(&*claim), ["2"]);

    let sharing = database.open(letters(), Sharing::Rows);
    assert_eq!(ids(&*sharing.claim(&request(9)).await.unwrap().unwrap()), ["3"]);
}

#[tokio::test]
async fn the_claim_of_a_frozen_relay_expires() {
    let database = Database::new();
    database.insert(&["a"]);
    let [frozen, other] = [(); 2].map(|()| database.open(letters(), Sharing::Alone));
    let short = ClaimRequest { lasts: Duration::from_secs(1), ..request(1) };
    let claim = frozen.claim(&short).await.unwrap().unwrap();
    let take_over = async {
        while other.claim(&request(1)).await.unwrap().is_none() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), take_over).await.unwrap();
    let marks = published(&*claim);
    assert_eq!(claim.mark(&marks).await.unwrap_err().kind(), ErrorKind::Unreachable);
    assert_eq!(other.count().await.unwrap().pending, 1);
}
