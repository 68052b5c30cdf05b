//! A user's axum service, and a client that checks each exchange against the OpenAPI document.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use sendoff_core::backend::Store;
use sendoff_core::memory::MemoryStore;
use sendoff_server::{Api, Monitor, Signer};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::conforms::conforms;

pub(crate) const TOKEN: &str = "a-token-for-the-tests";
pub(crate) const BEARER: &str = "authorization: Bearer a-token-for-the-tests\r\n";

pub(crate) fn store() -> Store {
    let memory = Arc::new(MemoryStore::new());
    Store::new(memory.clone()).with_barriers(memory)
}

pub(crate) fn api() -> Api {
    let (store, signer) = (store(), Signer::new([TOKEN.repeat(2)]).unwrap());
    Api::new().tokens([TOKEN]).barriers(&store).signer(signer).monitor(Monitor::store(&store))
}

pub(crate) struct Service {
    address: SocketAddr,
    pub(crate) document: Value,
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    head: String,
    pub(crate) text: String,
    pub(crate) json: Value,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).expect(name)
    }
}

impl Service {
    pub(crate) async fn at_root(api: Api) -> Self {
        Self::start(api.router().unwrap(), "").await
    }

    /// Serves `mounted` beside the service's own state, route and fallback.
    pub(crate) async fn start(mounted: Router<&'static str>, prefix: &str) -> Self {
        let app = Router::new()
            .route("/own", get(async |State(name): State<&'static str>| name))
            .fallback(async || StatusCode::IM_A_TEAPOT)
            .merge(mounted)
            .with_state("the shop");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut service = Self { address: listener.local_addr().unwrap(), document: Value::Null };
        tokio::spawn(axum::serve(listener, app).into_future());
        service.document = service.raw("GET", &format!("{prefix}/openapi.json"), "", "").await.json;
        service
    }

    pub(crate) async fn raw(
        &self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> Response {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut bytes = Vec::new();
        // A server that refuses a body may reset the connection after responding.
        let read = tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut bytes));
        let _ = read.await.expect("no response");
        let (head, text) = str::from_utf8(&bytes).unwrap().split_once("\r\n\r\n").unwrap();
        Response {
            status: head[9..12].parse().unwrap(),
            head: head.to_owned(),
            text: text.to_owned(),
            json: serde_json::from_str(text).unwrap_or_else(|_| text.into()),
        }
    }

    pub(crate) async fn get(&self, path: &str, status: u16) -> Response {
        self.checked(self.operation("get", path), self.raw("GET", path, BEARER, "").await, status)
    }

    pub(crate) async fn post(&self, path: &str, body: Value, status: u16) -> Response {
        let operation = self.operation("post", path);
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        let is_valid =
            conforms(&self.document, schema, &body) || (schema.is_null() && body.is_null());
        assert_eq!(is_valid, status != 400, "{body} and {schema}");
        let body = body.to_string();
        let bearer = if operation["security"].is_null() { BEARER } else { "" };
        let headers = format!("{bearer}content-length: {}\r\n", body.len());
        self.checked(operation, self.raw("POST", path, &headers, &body).await, status)
    }

    /// Finds the operation as a generated client would: server URL plus path template.
    fn operation(&self, method: &str, url: &str) -> &Value {
        let server = self.document["servers"][0]["url"].as_str().unwrap().trim_end_matches('/');
        let path = url.strip_prefix(server).expect(url).split('?').next().unwrap();
        let found = self.document["paths"].as_object().unwrap().iter().find(|(template, _)| {
            template.split('/').count() == path.split('/').count()
                && template
                    .split('/')
                    .zip(path.split('/'))
                    .all(|(a, b)| a == b || a.starts_with('{'))
        });
        &found.expect(url).1[method]
    }

    pub(crate) fn checked(&self, operation: &Value, response: Response, status: u16) -> Response {
        assert_eq!(response.status, status, "{response:?}");
        let described = &operation["responses"][status.to_string()];
        let schema = &described["content"][response.header("content-type")]["schema"];
        assert!(
            conforms(&self.document, schema, &response.json),
            "{} is not {schema}",
            response.text
        );
        if let Some(code) = response.json["code"].as_str() {
            assert!(
                described["description"].as_str().unwrap().contains(code),
                "{code}: {described}"
            );
        }
        response
    }

    /// Every documented method and path, with its operation.
    pub(crate) fn operations(&self) -> impl Iterator<Item = (String, &str, &Value)> {
        self.document["paths"].as_object().unwrap().iter().flat_map(|(path, item)| {
            let methods = item.as_object().unwrap().iter();
            methods.map(|(method, operation)| (method.to_uppercase(), path.as_str(), operation))
        })
    }
}
