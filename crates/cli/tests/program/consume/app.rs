//! An application that applies webhook deliveries once, in the store's SQLite file.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use rusqlite::{Connection, TransactionBehavior};

use crate::program::folder::Folder;

/// Stops when dropped.
pub(super) struct App {
    state: Arc<State>,
    _runtime: tokio::runtime::Runtime,
}

/// Given a body and how often it arrived before, returns whether to commit and the status.
type Plan = Box<dyn Fn(&str, usize) -> (bool, u16) + Send + Sync>;

struct State {
    plan: Plan,
    database: Mutex<Connection>,
    requests: Mutex<Vec<(HeaderMap, String)>>,
}

impl App {
    pub(super) fn start(
        folder: &Folder,
        port: u16,
        plan: impl Fn(&str, usize) -> (bool, u16) + Send + Sync + 'static,
    ) -> Self {
        let database = folder.database();
        database.execute_batch("CREATE TABLE IF NOT EXISTS effects (body TEXT)").unwrap();
        let (plan, database) = (Box::new(plan), Mutex::new(database));
        let state = Arc::new(State { plan, database, requests: Mutex::default() });
        let shared = Arc::clone(&state);
        let routes = Router::new().fallback(move |headers: HeaderMap, body: String| {
            let state = Arc::clone(&shared);
            let handled = tokio::task::spawn_blocking(move || state.handle(&headers, &body));
            async move { handled.await.unwrap() }
        });
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener =
            runtime.block_on(tokio::net::TcpListener::bind(("127.0.0.1", port))).unwrap();
        runtime.spawn(async move { axum::serve(listener, routes).await });
        Self { state, _runtime: runtime }
    }

    pub(super) fn requests(&self) -> Vec<(HeaderMap, String)> {
        self.state.requests.lock().unwrap().clone()
    }

    /// The applied bodies, in commit order.
    pub(super) fn effects(&self) -> Vec<String> {
        let database = self.state.database.lock().unwrap();
        let mut query = database.prepare("SELECT body FROM effects ORDER BY rowid").unwrap();
        query.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
    }
}

impl State {
    fn handle(&self, headers: &HeaderMap, body: &str) -> StatusCode {
        let mut requests = self.requests.lock().unwrap();
        let earlier = requests.iter().filter(|(_, other)| other == body).count();
        requests.push((headers.clone(), body.to_owned()));
        drop(requests);
        let (commits, status) = (self.plan)(body, earlier);
        if commits {
            let mut database = self.database.lock().unwrap();
            let transaction =
                database.transaction_with_behavior(TransactionBehavior::Immediate).unwrap();
            let admit =
                "INSERT INTO sendoff_inbox (consumer, source, id) VALUES ('billing', ?1, ?2)
                         ON CONFLICT DO NOTHING";
            let pair = ["sendoff-source", "sendoff-id"].map(|name| headers[name].to_str().unwrap());
            if transaction.execute(admit, pair).unwrap() == 1 {
                transaction.execute("INSERT INTO effects VALUES (?1)", [body]).unwrap();
            }
            transaction.commit().unwrap();
        }
        StatusCode::from_u16(status).unwrap()
    }
}
