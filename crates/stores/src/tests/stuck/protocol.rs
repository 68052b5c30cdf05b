//! Splits what a client sends into PostgreSQL's messages or MySQL's packets, and names each one.

use std::collections::HashMap;
use std::io;

use tokio::io::{AsyncRead, AsyncReadExt};

use crate::tests::database::Kind;
use crate::tests::statement::fingerprint;

/// A protocol message's place in the conversation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Request {
    /// The protocol's name for the message.
    pub(super) name: &'static str,
    /// The fingerprint of its statement.
    pub(super) statement: String,
    /// For a `COMMIT` or `ROLLBACK`, the fingerprint of the statement before it.
    pub(super) follows: String,
}

impl Request {
    /// Whether the server flushes a reply after this message.
    pub(super) fn has_reply(&self) -> bool {
        !["Parse", "Describe", "Bind", "Execute", "Close"].contains(&self.name)
    }
}

/// The state of one connection without TLS.
#[derive(Default)]
pub(super) struct Decoder {
    has_started: bool,
    /// Fingerprints, by the name or id of the prepared statement.
    prepared: HashMap<Vec<u8>, String>,
    current: String,
}

fn statement(sql: &[u8]) -> String {
    fingerprint(&String::from_utf8_lossy(sql))
}

impl Decoder {
    pub(super) async fn read(
        &mut self,
        kind: Kind,
        client: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<(Request, Vec<u8>)> {
        // PostgreSQL's messages begin with a type, except for the startup message.
        let header = if kind == Kind::Postgres && self.has_started { 5 } else { 4 };
        let mut bytes = vec![0; header];
        client.read_exact(&mut bytes).await?;
        let length = *bytes.last_chunk().unwrap();
        let length = match kind {
            Kind::Postgres => u32::from_be_bytes(length) - 4,
            _ => u32::from_le_bytes(length) & 0x00ff_ffff,
        };
        bytes.resize(header + length as usize, 0);
        client.read_exact(&mut bytes[header..]).await?;

        let (name, statement) = match kind {
            Kind::Postgres if self.has_started => self.postgres(bytes[0], &bytes[5..]),
            // A command has the sequence number 0.
            Kind::MySql if bytes[3] == 0 => self.mysql(bytes[4], &bytes[5..]),
            _ => ("Startup", String::new()),
        };
        self.has_started = true;
        let previous = std::mem::replace(&mut self.current, statement.clone());
        let ends = statement.starts_with("COMMIT") || statement.starts_with("ROLLBACK");
        let follows = if ends { previous } else { String::new() };
        Ok((Request { name, statement, follows }, bytes))
    }

    fn postgres(&mut self, tag: u8, body: &[u8]) -> (&'static str, String) {
        let string = |at| body.split(|byte| *byte == 0).nth(at).unwrap();
        match tag {
            b'Q' => ("Query", statement(string(0))),
            b'P' => {
                self.prepared.insert(string(0).to_vec(), statement(string(1)));
                // Preparing locks no row, so one statement stands for all.
                ("Parse", String::new())
            }
            b'B' => ("Bind", self.prepared[string(1)].clone()),
            b'D' => ("Describe", self.current.clone()),
            b'E' => ("Execute", self.current.clone()),
            b'S' => ("Sync", self.current.clone()),
            _ => ("Close", String::new()),
        }
    }

    fn mysql(&mut self, command: u8, body: &[u8]) -> (&'static str, String) {
        match command {
            0x03 => ("COM_QUERY", statement(body)),
            0x16 => ("COM_STMT_PREPARE", statement(body)),
            0x17 => {
                // The driver first executes a statement right after preparing it. MariaDB's id for
                // "the statement just prepared" is all ones.
                self.prepared.remove([0xff; 4].as_slice());
                let known = self.prepared.entry(body[..4].to_vec());
                ("COM_STMT_EXECUTE", known.or_insert_with(|| self.current.clone()).clone())
            }
            _ => ("another command", String::new()),
        }
    }
}
