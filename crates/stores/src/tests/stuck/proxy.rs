//! A loopback proxy that stops all of its connections at a chosen point of the protocol.

use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use super::protocol::{Decoder, Request};
use crate::tests::database::{Database, Kind};

/// How much of a request reaches the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Sent {
    Nothing,
    AllButOneByte,
    /// The server runs the request, but its reply never arrives.
    All,
}

pub(super) type Point = (Request, Sent);

/// Says whether to freeze at a point. It is not asked again once it has said so.
pub(super) type Trigger = Box<dyn FnMut(&Point) -> bool + Send>;

enum State {
    Armed(Trigger),
    Frozen(Point),
    Forwarding,
}

struct Shared {
    kind: Kind,
    server: String,
    state: Mutex<State>,
    /// A change closes the open connections.
    cuts: watch::Sender<()>,
}

pub(super) struct Proxy {
    /// The database, as reached through the proxy.
    pub(super) database: Database,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

impl Proxy {
    pub(super) async fn start(database: &Database, trigger: Trigger) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (kind, url) = (database.kind, database.address.split('?').next().unwrap());
        let server = url.rsplit(['@', '/']).nth(1).unwrap().to_owned();
        let no_tls = if kind == Kind::Postgres { "?sslmode=disable" } else { "?ssl-mode=DISABLED" };
        let address = url.replace(&server, &listener.local_addr().unwrap().to_string()) + no_tls;
        let state = Mutex::new(State::Armed(trigger));
        let shared = Arc::new(Shared { kind, server, state, cuts: watch::Sender::new(()) });
        let accepting = Arc::clone(&shared);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (client, _) = listener.accept().await.unwrap();
                connections.spawn(Arc::clone(&accepting).serve(client));
            }
        });
        Self { database: Database { kind, address }, shared, task }
    }

    pub(super) fn frozen_at(&self) -> Option<Point> {
        self.shared.frozen_at()
    }

    /// Closes every connection. New connections work.
    pub(super) fn cut(&self) {
        // The lock covers both steps. A client that reconnected between them would hang for good.
        let mut state = self.shared.state.lock().unwrap();
        self.shared.cuts.send_replace(());
        *state = State::Forwarding;
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Shared {
    fn frozen_at(&self) -> Option<Point> {
        match &*self.state.lock().unwrap() {
            State::Frozen(point) => Some(point.clone()),
            State::Armed(_) | State::Forwarding => None,
        }
    }

    async fn hang_if_frozen(&self) {
        if self.frozen_at().is_some() {
            pending::<()>().await;
        }
    }

    /// Decides how much of a request to forward, and freezes the proxy if the trigger says so.
    fn admit(&self, request: &Request) -> Sent {
        let mut state = self.state.lock().unwrap();
        let trigger = match &mut *state {
            State::Armed(trigger) => trigger,
            State::Frozen(_) => return Sent::Nothing,
            State::Forwarding => return Sent::All,
        };
        // A prepared statement of PostgreSQL begins with `Bind`. It has its locks when `Sync` arrives.
        let places: &[Sent] = match request.name {
            "Parse" | "Bind" => &[Sent::Nothing],
            "Sync" => &[Sent::AllButOneByte, Sent::All],
            _ if request.has_reply() => &[Sent::Nothing, Sent::AllButOneByte, Sent::All],
            _ => &[],
        };
        for &sent in places {
            let point = (request.clone(), sent);
            if trigger(&point) {
                *state = State::Frozen(point);
                return sent;
            }
        }
        Sent::All
    }

    async fn serve(self: Arc<Self>, mut client: TcpStream) {
        let mut cuts = self.cuts.subscribe();
        let forward = async {
            self.hang_if_frozen().await;
            let mut server = TcpStream::connect(&self.server).await.unwrap();
            // An error means that one side has closed. A frozen proxy does not tell the other side.
            let _ = self.forward(&mut client, &mut server).await;
            self.hang_if_frozen().await;
        };
        tokio::select! {
            biased;
            _ = cuts.changed() => {}
            () = forward => {}
        }
    }

    async fn forward(&self, client: &mut TcpStream, server: &mut TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = server.split();
        let requests = async {
            let (mut decoder, mut from_client) = (Decoder::default(), BufReader::new(from_client));
            loop {
                let (request, bytes) = decoder.read(self.kind, &mut from_client).await?;
                let length = match self.admit(&request) {
                    Sent::Nothing => 0,
                    Sent::AllButOneByte => bytes.len() - 1,
                    Sent::All => bytes.len(),
                };
                to_server.write_all(&bytes[..length]).await?;
            }
        };
        let replies = async {
            let mut buffer = Vec::with_capacity(8_192);
            while from_server.read_buf(&mut buffer).await? > 0 {
                self.hang_if_frozen().await;
                to_client.write_all(&buffer).await?;
                buffer.clear();
            }
            Ok(())
        };
        tokio::select! {
            result = requests => result,
            result = replies => result,
        }
    }
}
