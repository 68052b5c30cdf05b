//! Parses `sqs://REGION/[ACCOUNT/]QUEUE[?parameters]`.

use std::fmt;
use std::str::FromStr;

use sendoff_core::{Error, Result};

use crate::broker_url::Parameters;
use crate::naming::Naming;
use crate::other_topics::OtherTopics;
use crate::roles::Usage;

pub(super) const PARAMETERS: &[Usage] =
    &[Usage::consuming_only(&["id_header", "key_header", "other_topics"])];

/// A queue's region, account and name.
///
/// ```
/// use sendoff_brokers::sqs::SqsAddress;
/// let address: SqsAddress = "sqs://eu-central-1/orders".parse().unwrap();
/// assert_eq!((address.region(), address.queue()), ("eu-central-1", "orders"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SqsAddress {
    region: String,
    account: Option<String>,
    queue: String,
    pub(super) naming: Naming,
    pub(super) other_topics: OtherTopics,
}

impl SqsAddress {
    /// Returns the region.
    #[must_use]
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Returns the account that owns the queue. `None` means the caller's account.
    #[must_use]
    pub fn account(&self) -> Option<&str> {
        self.account.as_deref()
    }

    /// Returns the queue's name.
    #[must_use]
    pub fn queue(&self) -> &str {
        &self.queue
    }

    /// Returns whether it is a FIFO queue.
    #[must_use]
    pub fn is_fifo(&self) -> bool {
        self.queue.ends_with(".fifo")
    }
}

impl fmt::Display for SqsAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sqs://{}/", self.region)?;
        if let Some(account) = &self.account {
            write!(f, "{account}/")?;
        }
        f.write_str(&self.queue)
    }
}

impl FromStr for SqsAddress {
    type Err = Error;

    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the URL is malformed.
    fn from_str(url: &str) -> Result<Self> {
        let refuse = |what: &str| {
            // Do not quote the URL: it may contain an access key by mistake.
            Err(Error::invalid("reading an SQS URL", what)
                .advice("example: sqs://eu-central-1/orders"))
        };
        let Some(rest) = url.strip_prefix("sqs://") else {
            return refuse("it does not begin with sqs://");
        };
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (naming, other_topics) = match parse_query(query) {
            Ok(parameters) => parameters,
            Err(reason) => return refuse(&reason),
        };
        let parts: Vec<&str> = rest.split('/').collect();
        let (region, account, queue) = match parts.as_slice() {
            [region, queue] => (*region, None, *queue),
            [region, account, queue] => (*region, Some((*account).to_owned()), *queue),
            _ => return refuse("expected sqs://REGION/QUEUE or sqs://REGION/ACCOUNT/QUEUE"),
        };
        let is_region = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if region.is_empty() || !region.chars().all(is_region) {
            return refuse("invalid region");
        }
        if account.as_ref().is_some_and(|account| {
            account.len() != 12 || !account.chars().all(|c| c.is_ascii_digit())
        }) {
            return refuse("the account must be 12 digits");
        }
        let name = queue.strip_suffix(".fifo").unwrap_or(queue);
        let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if name.is_empty() || queue.len() > 80 || !name.chars().all(plain) {
            return refuse("the queue name must be 1 to 80 letters, digits, `-` or `_`");
        }
        Ok(Self {
            region: region.to_owned(),
            account,
            queue: queue.to_owned(),
            naming,
            other_topics,
        })
    }
}

fn parse_query(query: &str) -> Result<(Naming, OtherTopics), String> {
    let mut parameters = Parameters::from_query(query)?;
    let naming = Naming::take(&mut parameters)?;
    let other_topics = OtherTopics::parse(parameters.take("other_topics").as_deref())?;
    parameters.finish().map(|()| (naming, other_topics))
}

#[cfg(test)]
mod tests {
    use super::SqsAddress;

    #[test]
    fn an_address_has_a_region_a_queue_and_perhaps_an_account() {
        for url in [
            "sqs://eu-central-1/orders",
            "sqs://eu-central-1/orders.fifo",
            "sqs://us-east-1/123456789012/orders_2",
        ] {
            assert_eq!(url.parse::<SqsAddress>().unwrap().to_string(), url);
        }
        for wrong in [
            "sqs://",
            "sqs://orders",
            "sqs://eu-central-1/",
            "sqs://EU/orders",
            "sqs://a/b/c/d",
            "sqs://eu-central-1/12/orders",
            "sqs://eu-central-1/a.b",
            "nats://h/S",
            "https://sqs.eu-central-1.amazonaws.com/1/orders",
        ] {
            assert!(wrong.parse::<SqsAddress>().is_err(), "{wrong}");
        }
        let error = "sqs://AKIA:s3cr3t@eu-central-1/orders".parse::<SqsAddress>().unwrap_err();
        assert!(!format!("{error} {error:?}").contains("s3cr3t"), "{error}");
    }
}
