//! A custom driver, the mounted HTTP API, and the MySQL and WAL stores.

use std::sync::Arc;
use std::time::Duration;

use sendoff::backend::{Driver, Options, Setting, SettingKind, Store};
use sendoff::barrier::BarrierAdmin;
use sendoff::inbox::InboxAdmin;
use sendoff::memory::MemoryPublisher;
use sendoff::mysql::{MySqlOptions, MySqlStore};
use sendoff::postgres::{WalInit, WalOptions, WalStore};
use sendoff::publisher::PublisherLimits;
use sendoff::server::{Admin, Api, Monitor};
use sendoff::sqlite::{SqliteOptions, SqliteStore};
use sendoff::store::{ClaimStore, OutboxAdmin, OutboxStore, PauseAdmin, TailAdmin};
#[expect(unused_imports, reason = "the import alone shows that these names are exported")]
use sendoff::{
    ExternalTable, StoreContext, StoreDriver, Subscriber, TableAdmin, debezium, store_drivers,
};
use sendoff::{Publisher, Result, TargetDriver};

const _: () = {
    const fn relayed<S: OutboxStore + OutboxAdmin>() {}
    const fn full<S: ClaimStore + PauseAdmin + TailAdmin + BarrierAdmin + InboxAdmin>() {}
    relayed::<WalStore>();
    relayed::<MySqlStore>();
    full::<MySqlStore>();
};

const WINDOW: Setting =
    Setting::new("courier.window", SettingKind::Count).default("4").help("Concurrent publishes");

#[derive(Debug)]
struct Courier;

impl Driver for Courier {
    type Output = Arc<dyn Publisher>;

    fn example(&self) -> &'static str {
        "courier:"
    }

    fn settings(&self) -> &'static [Setting] {
        &[WINDOW]
    }

    fn open(&self, _url: &str, options: &Options) -> Result<Self::Output> {
        let limits = PublisherLimits { in_flight_max: options.count(&WINDOW)?, body_bytes_max: 64 };
        Ok(Arc::new(MemoryPublisher::with(limits, false)))
    }
}

impl TargetDriver for Courier {
    fn address(&self, url: &str) -> Result<String> {
        Ok(url.to_owned())
    }
}

#[test]
fn a_custom_target_driver_is_registered_and_reads_its_setting() {
    let mut targets = sendoff::target_drivers();
    targets.register(&["courier"], Arc::new(Courier));
    let window =
        |options: &Options| targets.open("courier:", options).unwrap().limits().in_flight_max;
    assert_eq!(window(&Options::default()), 4);
    assert_eq!(window(&Options::default().set("courier.window", "9")), 9);
}

#[tokio::test]
async fn the_http_api_is_built_from_a_store() {
    let folder = tempfile::tempdir().unwrap();
    let options = SqliteOptions { create: true, ..SqliteOptions::default() };
    let store = SqliteStore::open(&folder.path().join("shop.db"), options).unwrap();
    let store = Store::full(Arc::new(store));
    store.admin().migrate().await.unwrap();
    let admin = Admin::new(&store).operator_token("on-call", "an-operator-token-for-a-test");
    let api = Api::new().tokens(["a-barrier-token-for-a-test"]).barriers(&store).admin(admin);
    assert!(api.monitor(Monitor::store(&store)).router::<()>().unwrap().has_routes());
}

#[tokio::test]
async fn the_new_stores_options_are_set_field_by_field() {
    let mut mysql = MySqlOptions::default();
    mysql.connect_timeout = Duration::from_secs(1);
    assert!(MySqlStore::open("not a URL", &mysql).is_err());

    let (wal, init) = (WalOptions::default(), WalInit::default());
    assert_eq!([wal.slot, wal.publication], ["sendoff", "sendoff"]);
    assert!(!init.snapshot && !init.accept_gap);
}
