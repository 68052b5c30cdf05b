//! One test's virtual host on a RabbitMQ node, set up through the management API.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::process::run;

/// A node's loopback ports, and the folder with its certificates.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Listeners {
    pub(super) plain: u16,
    pub(super) tls: u16,
    pub(super) management: u16,
    pub(super) folder: PathBuf,
}

/// A RabbitMQ virtual host in which `guest` has every permission. Dropping it deletes it.
#[derive(Debug)]
pub struct VirtualHost {
    listeners: Listeners,
    name: String,
}

impl VirtualHost {
    pub(super) fn create(listeners: Listeners) -> io::Result<Self> {
        let host = Self { listeners, name: format!("test-{:016x}", fastrand::u64(..)) };
        host.api("PUT", "vhosts/VHOST", &json!({}))?;
        Ok(host)
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its URL, with credentials and without a query.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_at(self.port())
    }

    /// Its URL through another loopback port, such as a proxy's.
    #[must_use]
    pub fn url_at(&self, port: u16) -> String {
        format!("amqp://guest:guest@127.0.0.1:{port}/{}", self.name)
    }

    /// The plain AMQP port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.listeners.plain
    }

    /// The TLS port. The server's certificate is for `127.0.0.1`.
    #[must_use]
    pub fn tls_port(&self) -> u16 {
        self.listeners.tls
    }

    /// The folder with `ca.pem`, and `client.pem` and `client.key` for `guest`.
    #[must_use]
    pub fn certificates(&self) -> &Path {
        &self.listeners.folder
    }

    /// The management API's base URL.
    #[must_use]
    pub fn management_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.listeners.management)
    }

    /// Declares a durable queue and binds it to `amq.topic`.
    ///
    /// # Errors
    /// The server rejects it.
    pub fn queue(&self, name: &str, binding_key: &str, arguments: &Value) -> io::Result<()> {
        let queue = json!({"durable": true, "arguments": arguments});
        self.api("PUT", &format!("queues/VHOST/{name}"), &queue)?;
        let binding = json!({"routing_key": binding_key});
        self.api("POST", &format!("bindings/VHOST/e/amq.topic/q/{name}"), &binding).map(drop)
    }

    /// Calls the management API. `VHOST` in `path` is replaced with this host's name.
    ///
    /// # Errors
    /// The request fails or its status is 400 or above.
    pub fn api(&self, method: &str, path: &str, body: &Value) -> io::Result<Value> {
        let mut curl = Command::new("curl");
        curl.args(["-fsS", "--noproxy", "*", "-m", "120", "-u", "guest:guest", "-X", method])
            .args(["-H", "content-type: application/json", "-d", &body.to_string()])
            .arg(format!("{}/api/{}", self.management_url(), path.replace("VHOST", &self.name)));
        Ok(serde_json::from_str(&run(curl, &format!("{method} {path}"))?).unwrap_or_default())
    }
}

impl Drop for VirtualHost {
    fn drop(&mut self) {
        drop(self.api("DELETE", "vhosts/VHOST", &Value::Null));
    }
}
