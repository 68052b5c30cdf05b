//! A private three-node NATS cluster whose routes can be broken.

use std::io;

use super::nats::{Nats, NatsConfig};
use super::port::free_port;
use super::proxy::Proxy;

/// Three [current](Nats::start_current) servers named `n0` to `n2`. Their routes pass through
/// proxies on the runtime that started the cluster.
#[derive(Debug)]
pub struct NatsCluster {
    nodes: Vec<Nats>,
    routes: Vec<([usize; 2], Proxy)>,
    _advertised: Proxy,
}

impl NatsCluster {
    /// Starts the nodes, each with `config`. JetStream is unavailable until they elect a leader.
    ///
    /// # Errors
    /// Those of [`Nats::start`].
    pub async fn start(config: NatsConfig) -> io::Result<Self> {
        let ports = [free_port()?, free_port()?, free_port()?];
        // Nodes gossip this dead end as their address, so they cannot bypass the proxies.
        let advertised = Proxy::to_port(ports[0]).await?;
        advertised.refuse();
        let (mut nodes, mut routes) = (Vec::new(), Vec::new());
        for (from, port) in ports.into_iter().enumerate() {
            let mut urls = Vec::new();
            for to in [(from + 1) % 3, (from + 2) % 3] {
                let proxy = Proxy::to_port(ports[to]).await?;
                urls.push(format!("nats://{}", proxy.address()));
                routes.push(([from, to], proxy));
            }
            let mut config = config.clone();
            config.lines.push(format!(
                "server_name: n{from}\n\
                 cluster {{ name: c, listen: \"127.0.0.1:{port}\", advertise: \"{}\", routes: {urls:?} }}",
                advertised.address()
            ));
            nodes.push(Nats::start_current(config)?);
        }
        Ok(Self { nodes, routes, _advertised: advertised })
    }

    /// A node, by its index modulo 3.
    pub fn node(&mut self, index: usize) -> &mut Nats {
        &mut self.nodes[index % 3]
    }

    /// The routes between a node and the others. Breaking them leaves its clients connected.
    pub fn routes(&self, index: usize) -> impl Iterator<Item = &Proxy> {
        let own = self.routes.iter().filter(move |(ends, _)| ends.contains(&(index % 3)));
        own.map(|(_, proxy)| proxy)
    }
}
