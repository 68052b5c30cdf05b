//! A shorthand for opening a built-in target with typed options.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use sendoff_core::backend::Options;
use sendoff_core::store::Finding;
use sendoff_core::{Publisher, Result};

use crate::target_drivers;

/// The validated URL of a built-in target. [`target_drivers`] also takes settings by key and
/// drivers of your own.
#[derive(Clone)]
pub struct Target {
    url: String,
    /// The URL without credentials.
    address: String,
}

/// Typed options for NATS, webhooks and SQS.
// A new field would break struct literals: new targets declare settings in their driver instead.
#[derive(Debug, Clone, Default)]
pub struct TargetOptions {
    /// For NATS.
    #[cfg(feature = "nats")]
    pub nats: crate::nats::NatsOptions,
    /// For webhooks.
    #[cfg(feature = "webhook")]
    pub webhook: crate::webhook::WebhookOptions,
    /// For SQS: overrides of the environment's AWS settings. The region comes from the URL.
    #[cfg(feature = "sqs")]
    pub sqs: sendoff_amazon::AmazonOptions,
}

impl TargetOptions {
    fn as_extensions(&self) -> Options {
        let options = Options::default();
        #[cfg(feature = "nats")]
        let options = options.with_extension(self.nats.clone());
        #[cfg(feature = "webhook")]
        let options = options.with_extension(self.webhook.clone());
        #[cfg(feature = "sqs")]
        let options = options.with_extension(self.sqs.clone());
        options
    }
}

impl Target {
    /// Validates a URL without opening it.
    ///
    /// ```
    /// # #[cfg(feature = "file")] {
    /// use sendoff_brokers::Target;
    /// assert_eq!(Target::read("file:///var/out.jsonl")?.to_string(), "file:/var/out.jsonl");
    /// assert!(Target::read("out.jsonl").is_err());
    /// # }
    /// # Ok::<(), sendoff_core::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] with the reason and examples, also for a scheme that
    /// this program was built without.
    pub fn read(url: &str) -> Result<Self> {
        let address = target_drivers().driver(url)?.address(url)?;
        Ok(Self { url: url.to_owned(), address })
    }

    /// Opens the target with the default options. A file is created and locked; other targets
    /// connect at the first publish.
    ///
    /// # Errors
    /// If the publisher cannot be created.
    pub fn open(&self) -> Result<Arc<dyn Publisher>> {
        self.open_with(&TargetOptions::default())
    }

    /// Like [`Target::open`], with the given options.
    ///
    /// # Errors
    /// If the publisher cannot be created.
    pub fn open_with(&self, options: &TargetOptions) -> Result<Arc<dyn Publisher>> {
        target_drivers().open(&self.url, &options.as_extensions())
    }

    /// Checks the target without changing it; see [`crate::TargetDriver::examine`].
    pub async fn examine(&self, options: &TargetOptions, repeated_after: Duration) -> Vec<Finding> {
        let findings = async {
            let driver = target_drivers().driver(&self.url)?;
            driver.examine(&self.url, &options.as_extensions(), repeated_after).await
        };
        findings.await.unwrap_or_else(|error| {
            vec![Finding::failure("target", error.to_string(), "fix the URL or the options")]
        })
    }

    /// Reads a URL and opens it: [`Target::read`], then [`Target::open`].
    ///
    /// # Errors
    /// If the URL is invalid or the publisher cannot be created.
    pub fn parse(url: &str) -> Result<Arc<dyn Publisher>> {
        Self::read(url)?.open()
    }
}

impl fmt::Display for Target {
    /// Writes the URL without credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Target({self})")
    }
}

#[cfg(all(test, feature = "nats", feature = "file", feature = "sqs", feature = "webhook"))]
mod tests {
    use sendoff_core::ErrorKind;

    use super::Target;

    #[test]
    fn every_scheme_opens_its_publisher() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.jsonl");
        for url in [format!("file:{}", path.display()), format!("file://{}", path.display())] {
            let publisher = Target::parse(&url).unwrap();
            assert_eq!(publisher.address(), format!("file:{}", path.display()));
        }
        assert_eq!(Target::parse("stdout:").unwrap().address(), "stdout:");
        let nats = Target::parse("nats://me:hush@127.0.0.1:1/S").unwrap();
        assert_eq!(nats.address(), "nats://127.0.0.1:1/S");
        let webhook = Target::parse("http://me:hush@127.0.0.1:1/a?hush").unwrap();
        assert_eq!(webhook.address(), "http://127.0.0.1:1/***d3b4a9");
        let sqs = Target::parse("sqs://eu-central-1/orders").unwrap();
        assert_eq!(sqs.address(), "sqs://eu-central-1/orders");
        let read = Target::read("nats://me:hush@127.0.0.1:1/S").unwrap();
        assert_eq!(format!("{read:?}"), "Target(nats://127.0.0.1:1/S)");
    }

    #[test]
    fn an_invalid_target_is_refused_with_examples() {
        for (url, reason) in [
            ("", "has no scheme"),
            ("out.jsonl", "has no scheme"),
            ("./a:b", "has no scheme"),
            ("pigeon://h/t", "unknown scheme \"pigeon\""),
            ("stdout:x", "takes no path"),
            ("nats:x", "does not begin with nats://"),
            ("http:x", "does not begin with https:// or http://"),
            ("sqs://orders", "expected sqs://REGION/QUEUE"),
            ("file:", "has no file name"),
        ] {
            let error = Target::read(url).expect_err(url);
            assert_eq!(error.kind(), ErrorKind::Invalid, "{url}");
            let text = error.to_string();
            assert!(text.contains(reason), "{url}: {text}");
            let examples = [
                "file:out.jsonl",
                "nats://127.0.0.1",
                "https://shop.example",
                "sqs://eu-central-1",
            ];
            assert!(examples.iter().any(|example| text.contains(example)), "{text}");
        }
    }
}
