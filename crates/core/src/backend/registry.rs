//! Drivers, by URL scheme.

use std::fmt;
use std::sync::Arc;

use super::options::Options;
use super::setting::Setting;
use crate::error::{Error, Result};

/// Opens the URLs of one kind of store or target.
pub trait Driver: fmt::Debug + Send + Sync + 'static {
    /// A [`Store`](super::Store) for stores, an `Arc<dyn Publisher>` for targets.
    type Output;

    /// An example URL, for help and error messages.
    fn example(&self) -> &'static str;

    /// The settings that [`Driver::open`] reads.
    fn settings(&self) -> &'static [Setting] {
        &[]
    }

    /// Whether this driver opens a connection string that has no scheme, such as `host=db`.
    fn recognizes(&self, _text: &str) -> bool {
        false
    }

    /// Opens a URL. Network connections are made on first use, so that a process can start while
    /// the server is down.
    ///
    /// # Errors
    /// The URL or a setting is invalid. The error must not contain credentials.
    fn open(&self, url: &str, options: &Options) -> Result<Self::Output>;
}

type Schemes = &'static [&'static str];

/// Maps URL schemes to drivers.
#[derive(Debug)]
pub struct Registry<D: ?Sized> {
    operation: &'static str,
    drivers: Vec<(Schemes, Arc<D>)>,
    disabled: Vec<(Schemes, &'static str)>,
}

impl<D: Driver + ?Sized> Registry<D> {
    /// An empty registry. Its errors begin with `operation`, such as "reading a target".
    #[must_use]
    pub fn new(operation: &'static str) -> Self {
        Self { operation, drivers: Vec::new(), disabled: Vec::new() }
    }

    /// Registers a driver. The last registration of a scheme wins.
    pub fn register(&mut self, schemes: &'static [&'static str], driver: Arc<D>) {
        self.drivers.push((schemes, driver));
    }

    /// Records that these schemes need a Cargo feature that is off, so that errors can name it.
    pub fn register_disabled(&mut self, schemes: &'static [&'static str], feature: &'static str) {
        self.disabled.push((schemes, feature));
    }

    /// The features of the drivers that were not compiled in.
    pub fn disabled(&self) -> impl Iterator<Item = &'static str> {
        self.disabled.iter().map(|(_, feature)| *feature)
    }

    /// The settings of all drivers, each once, in registration order.
    #[must_use]
    pub fn settings(&self) -> Vec<Setting> {
        let mut settings: Vec<Setting> = Vec::new();
        for setting in self.drivers.iter().flat_map(|(_, driver)| driver.settings()) {
            if settings.iter().all(|known| known.key != setting.key) {
                settings.push(*setting);
            }
        }
        settings
    }

    /// One example URL per driver, separated by commas.
    #[must_use]
    pub fn examples(&self) -> String {
        let examples: Vec<_> = self.drivers.iter().map(|(_, driver)| driver.example()).collect();
        if examples.is_empty() { "none in this build".to_owned() } else { examples.join(", ") }
    }

    /// The driver for a URL.
    ///
    /// # Errors
    /// The scheme is missing, unknown or not compiled in. Only the scheme is quoted.
    pub fn driver(&self, url: &str) -> Result<Arc<D>> {
        let refuse = |detail: String| {
            Error::invalid(self.operation, detail)
                .advice(format!("supported URLs: {}", self.examples()))
        };
        let scheme = url.split_once(':').map_or("", |(scheme, _)| scheme);
        let found = self
            .drivers
            .iter()
            .rfind(|(all, driver)| all.contains(&scheme) || driver.recognizes(url));
        if let Some((_, driver)) = found {
            return Ok(Arc::clone(driver));
        }
        if let Some((_, feature)) = self.disabled.iter().find(|(all, _)| all.contains(&scheme)) {
            return Err(refuse(format!("this program was built without the feature `{feature}`"))
                .advice(format!("rebuild it with `--features {feature}`")));
        }
        // What precedes the colon in `host=h password=a:b` is not a scheme, and must not be quoted.
        let legal = |c: char| c.is_ascii_alphanumeric() || "+-".contains(c);
        if scheme.is_empty() || !scheme.chars().all(legal) {
            return Err(refuse("the URL has no scheme".to_owned()));
        }
        Err(refuse(format!("unknown scheme {scheme:?}")))
    }

    /// Validates the options and opens a URL with its driver.
    ///
    /// # Errors
    /// Those of [`Registry::driver`] and [`Driver::open`], or an invalid or misspelt setting.
    pub fn open(&self, url: &str, options: &Options) -> Result<D::Output> {
        let driver = self.driver(url)?;
        options.check(driver.settings())?;
        driver.open(url, options)
    }
}

/// Registers a driver if the calling crate's feature is on, and the feature's name otherwise.
#[doc(hidden)]
#[macro_export]
macro_rules! register_driver {
    ($registry:ident, $feature:literal, $schemes:expr, $driver:expr) => {
        #[cfg(feature = $feature)]
        $registry.register(&$schemes, ::std::sync::Arc::new($driver));
        #[cfg(not(feature = $feature))]
        $registry.register_disabled(&$schemes, $feature);
    };
}
