//! Records a durable consumer's owner as a word in its description, which every server version has.

use std::time::Duration;

use async_nats::jetstream::Context;
use async_nats::jetstream::consumer::Config;
use async_nats::jetstream::response::Response;
use sendoff_core::Result;
use serde_json::{Value, json};

use super::NatsSubscription;
use crate::lock::lock;
use crate::owner::Owner;

const PREFIX: &str = "sendoff-owner:";
/// The server cannot compare and set. After this long, a database that started at the same time has written too.
const SETTLES_WITHIN: Duration = Duration::from_millis(250);

impl NatsSubscription {
    fn database(&self) -> Option<Owner> {
        lock(&self.owner).clone()
    }

    /// Fails if the durable consumer belongs to another database.
    pub(super) fn check_owner(&self, config: &Config) -> Result<()> {
        let Some(owner) = self.database() else { return Ok(()) };
        self.compare(&owner, config.description.as_deref())
    }

    /// Like [`Self::check_owner`], and records this database unless it is the owner already.
    pub(super) async fn claim(&self, context: &Context, config: &Config) -> Result<()> {
        let Some(owner) = self.database() else { return Ok(()) };
        if recorded_in(config.description.as_deref()) == Some(owner.id.as_str()) {
            return Ok(());
        }

        // The library's type would drop the settings that it does not know.
        let mut config = self.raw_config(context).await?;
        let description = config["description"].as_str();
        self.compare(&owner, description)?;

        let marked = with_owner(description, &owner.id);
        if let Some(settings) = config.as_object_mut() {
            settings.insert("description".to_owned(), marked.into());
        }

        let update = json!({ "stream_name": self.address.stream(), "config": config });
        self.ask(context, "CREATE", &update).await.map_err(|why| {
            self.failed(format!("recording the durable consumer's owner: {why}")).advice(
                "allow this user to update the durable consumer, or add owner=any to the URL if \
                 no other database reads it",
            )
        })?;

        tokio::time::sleep(SETTLES_WITHIN).await;
        let settled = self.raw_config(context).await?;
        self.compare(&owner, settled["description"].as_str())
    }

    fn compare(&self, owner: &Owner, description: Option<&str>) -> Result<()> {
        if !owner.takes_over && recorded_in(description).is_some_and(|id| id != owner.id) {
            return Err(owner.refusal("durable consumer", &self.durable));
        }
        Ok(())
    }

    async fn raw_config(&self, context: &Context) -> Result<Value> {
        let info = self.ask(context, "INFO", &json!({})).await.map_err(|why| self.failed(why))?;
        Ok(info["config"].clone())
    }

    async fn ask(&self, context: &Context, action: &str, body: &Value) -> Result<Value, String> {
        let subject = format!("CONSUMER.{action}.{}.{}", self.address.stream(), self.durable);

        match context.request(subject, body).await {
            Ok(Response::Ok(reply)) => Ok(reply),
            Ok(Response::Err { error }) => Err(error.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }
}

fn recorded_in(description: Option<&str>) -> Option<&str> {
    description?.split(' ').find_map(|word| word.strip_prefix(PREFIX))
}

fn with_owner(description: Option<&str>, id: &str) -> String {
    let mark = format!("{PREFIX}{id}");

    let mut words = Vec::from_iter(description.into_iter().flat_map(|text| text.split(' ')));
    words.retain(|word| !word.starts_with(PREFIX));
    words.push(&mark);
    words.join(" ")
}
