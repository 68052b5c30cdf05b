//! Opens `dynamodb:` URLs.

use std::sync::Arc;

use sendoff_core::Result;
use sendoff_core::backend::{Driver, Options, Store};

use super::{DynamoDbOptions, DynamoDbStore};
use crate::driver::{StoreContext, StoreDriver};

#[derive(Debug)]
pub(crate) struct DynamoDbDriver;

impl Driver for DynamoDbDriver {
    type Output = Store;

    fn example(&self) -> &'static str {
        "dynamodb://region/table"
    }

    fn open(&self, url: &str, options: &Options) -> Result<Store> {
        let mut store = DynamoDbStore::new(&DynamoDbOptions::parse(url)?);
        if let Some(keys) = StoreContext::of(options).key_source {
            store = store.with_key_source(keys);
        }
        let store = Arc::new(store);
        Ok(Store::new(store.clone())
            .with_barriers(store.clone())
            .with_doctor(store.clone())
            .with_inbox(store.clone())
            .with_scripts(store))
    }
}

impl StoreDriver for DynamoDbDriver {
    fn check(&self, url: &str) -> Result<()> {
        DynamoDbOptions::parse(url).map(drop)
    }
}
