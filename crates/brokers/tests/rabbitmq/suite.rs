//! The publisher suites. The default run uses a classic queue and simulates outages with a proxy,
//! because a boot takes seconds. The full run kills a private node, and otherwise uses a quorum queue.

use std::sync::Arc;

use async_trait::async_trait;
use sendoff_conformance::cases::scaled;
use sendoff_conformance::publisher::{Arrival, Breakable, Facts, Subject};
use sendoff_conformance::servers::{Proxy, RabbitMq, VirtualHost, rabbitmq};
use sendoff_core::{Publisher, Result};
use serde_json::json;
use tokio::sync::Mutex;

use super::client::{drain, publisher};

struct Queue<const BREAKABLE: bool> {
    host: VirtualHost,
    outage: Outage,
    arrived: Mutex<Vec<Arrival>>,
}

enum Outage {
    Simulated(Proxy),
    Real(Box<RabbitMq>),
}

#[async_trait]
impl<const BREAKABLE: bool> Subject for Queue<BREAKABLE> {
    const FACTS: Facts = Facts {
        deduplicates: false,
        body_bytes_max: Some(RabbitMq::BODY_BYTES_MAX),
        exclusive: false,
    };

    async fn empty() -> Result<Self> {
        let (outage, host) = if scaled(false, BREAKABLE) {
            let node = RabbitMq::start().unwrap();
            let host = node.virtual_host().unwrap();
            (Outage::Real(Box::new(node)), host)
        } else {
            let host = rabbitmq().unwrap();
            (Outage::Simulated(Proxy::to_port(host.port()).await.unwrap()), host)
        };
        // On Debian's 3.10.8, a new quorum queue has no leader after its only node is killed.
        let kind = if BREAKABLE { "classic" } else { scaled("classic", "quorum") };
        host.queue("q", "#", &json!({"x-queue-type": kind})).unwrap();
        if let Outage::Real(node) = &outage {
            // RabbitMQ 3 writes a new binding to disk with a delay.
            node.control(&["eval", "catch mnesia:sync_log(), ok."]).unwrap();
        }
        Ok(Self { host, outage, arrived: Mutex::default() })
    }

    async fn publisher(&self) -> Result<Arc<dyn Publisher>> {
        let url = match &self.outage {
            Outage::Simulated(proxy) if BREAKABLE => self.host.url_at(proxy.port()),
            _ => self.host.url(),
        };
        Ok(Arc::new(publisher(&url, &format!("max_message_size={}", RabbitMq::BODY_BYTES_MAX))))
    }

    async fn arrived(&self) -> Result<Vec<Arrival>> {
        let mut arrived = self.arrived.lock().await;
        arrived.extend(drain(&self.host).await);
        Ok(arrived.clone())
    }
}

#[async_trait]
impl Breakable for Queue<true> {
    async fn kill(&mut self) -> Result<()> {
        match &mut self.outage {
            Outage::Simulated(proxy) => {
                // The proxy closes connections asynchronously; nothing may pass meanwhile.
                proxy.stall();
                proxy.refuse();
            }
            Outage::Real(node) => node.kill().unwrap(),
        }
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        match &mut self.outage {
            Outage::Simulated(proxy) => proxy.resume(),
            Outage::Real(node) => node.restart().unwrap(),
        }
        Ok(())
    }

    async fn pause(&mut self) -> Result<()> {
        match &self.outage {
            Outage::Simulated(proxy) => proxy.stall(),
            Outage::Real(node) => node.pause().unwrap(),
        }
        Ok(())
    }

    async fn resume(&mut self) -> Result<()> {
        match &self.outage {
            Outage::Simulated(proxy) => proxy.resume(),
            Outage::Real(node) => node.resume().unwrap(),
        }
        Ok(())
    }
}

mod up {
    type Up = super::Queue<false>;
    sendoff_conformance::publisher_suite!(Up);
}

mod down {
    type Down = super::Queue<true>;
    sendoff_conformance::publisher_outage_suite!(Down);
}
