//! Messages that become readable far behind the read position, and must still go first.

use sendoff_core::store::{PauseAdmin, PauseScope};
use tokio::time::sleep;

use crate::link::LinkModel;
use crate::scripted::{LINK, STREAM, assert_drains, draft, lanes, row_locks, setup, with_relay};
use crate::world::{Mode, Setup, World, millis, seconds};

fn with_gaps(mode: Mode) -> Setup {
    Setup { seq_gap: 10_000, ..setup(mode, STREAM) }
}

async fn send(world: &World, key: &str) {
    world.send(std::iter::once(draft(key))).await;
}

/// Lasts long enough for a relay to stop rereading older rows.
async fn traffic(world: &World, key: &str) {
    for _ in 0..12 {
        send(world, key).await;
        sleep(millis(290)).await;
    }
}

#[test]
fn a_paused_key_resumes_in_order() {
    for mode in [lanes(), row_locks()] {
        with_relay(with_gaps(mode), async |world| {
            world.store.pause(&PauseScope::key("k").unwrap(), "").await.unwrap();
            send(world, "k").await;
            traffic(world, "other").await;
            send(world, "k").await;
            world.store.resume(None).await.unwrap();
            assert_drains(world, seconds(10)).await;
        });
    }
}

/// One of the delays ends the second transaction between that fetch and its check of the senders.
#[test]
fn a_late_commit_goes_first_even_during_the_fetch_that_an_earlier_one_caused() {
    for mode in [lanes(), row_locks()] {
        for delay in (0..600).step_by(40) {
            let link = LinkModel { latency: millis(100), ..LINK };
            with_relay(Setup { link, ..with_gaps(mode.clone()) }, async |world| {
                let (first, first_ids) = world.insert(vec![draft("other")]).await;
                let (second, second_ids) = world.insert(vec![draft("k")]).await;
                traffic(world, "k").await;
                world.commit(first, first_ids).await;
                sleep(millis(delay)).await;
                world.commit(second, second_ids).await;
                send(world, "k").await;
                assert_drains(world, seconds(10)).await;
            });
        }
    }
}
