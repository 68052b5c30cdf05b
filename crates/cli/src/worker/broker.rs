//! Opens the broker that a subscriber names.

use std::fmt;
use std::sync::Arc;

use sendoff_brokers::target_drivers;
use sendoff_core::Result;
use sendoff_core::backend::Options;
use sendoff_core::consumer::Subscription;
use sendoff_core::inbox::ConsumerName;
use serde::Deserialize;

use crate::target::subscriber;

/// It may have a password.
#[derive(Clone, Deserialize)]
#[serde(transparent)]
pub(crate) struct BrokerUrl(String);

impl BrokerUrl {
    /// Does not connect, so that a broker's outage cannot fail the application's start.
    pub(crate) async fn subscribe(
        &self,
        name: &str,
        options: &Options,
    ) -> Result<Arc<dyn Subscription>> {
        let open = async {
            let driver = target_drivers().driver(&self.0)?;
            subscriber(&*driver)?.subscribe(&self.0, &ConsumerName::new(name)?, options).await
        };
        open.await.map_err(|error| error.subject(format!("the broker of subscriber {name:?}")))
    }
}

impl fmt::Debug for BrokerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BrokerUrl")
    }
}
