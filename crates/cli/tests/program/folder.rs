//! Runs the program in a temporary directory.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The timeout of every wait, generous enough for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A temporary directory. The program runs in it without `SENDOFF_*` variables.
#[derive(Debug)]
pub(crate) struct Folder(tempfile::TempDir);

/// A finished process's exit code and output.
#[derive(Debug)]
pub(crate) struct RunOutput {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl RunOutput {
    /// Standard output as one JSON value.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The JSON error on the last line of standard error.
    pub(crate) fn error(&self) -> Value {
        let line = self.err.lines().last().unwrap_or_default();
        let value: Value =
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {self:?}"));
        value["error"].clone()
    }

    pub(crate) fn ok(self) -> Self {
        assert_eq!(self.code, 0, "{self:?}");
        self
    }
}

impl Folder {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// A folder with a migrated store, `shop.db`, named in its configuration.
    pub(crate) fn with_store() -> Self {
        let folder = Self::new();
        folder.write("sendoff.toml", "store = \"sqlite:shop.db\"\n");
        folder.run(&["migrate"]).ok();
        folder
    }

    /// The program on a pseudo-terminal. A shell reads `line`.
    pub(crate) fn at_terminal(&self, line: &str) -> Command {
        let mut script = Command::new("script");
        script.args(["-qec", &format!("exec \"$PROGRAM\" {line}"), "/dev/null"]).env_clear();
        script.env("PROGRAM", env!("CARGO_BIN_EXE_sendoff")).current_dir(self.path(""));
        script
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), bytes).unwrap();
    }

    pub(crate) fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    /// The lines of a file of deliveries.
    pub(crate) fn deliveries(&self, name: &str) -> Vec<Value> {
        let text = self.read(name);
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// A direct connection to the store, for rows that the program would never write.
    pub(crate) fn database(&self) -> rusqlite::Connection {
        let connection = rusqlite::Connection::open(self.path("shop.db")).unwrap();
        connection.busy_timeout(TIMEOUT).unwrap();
        connection
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sendoff"));
        command.args(arguments).current_dir(self.0.path());
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("SENDOFF_") {
                command.env_remove(name);
            }
        }
        command.env("AWS_ACCESS_KEY_ID", "local").env("AWS_SECRET_ACCESS_KEY", "local");
        command.env("AWS_EC2_METADATA_DISABLED", "true");
        command.stdin(Stdio::null());
        command
    }

    /// Runs the program to completion.
    pub(crate) fn run(&self, arguments: &[&str]) -> RunOutput {
        Process::spawn(self.command(arguments)).wait()
    }

    /// Runs the program to completion with environment variables.
    pub(crate) fn run_with(&self, arguments: &[&str], variables: &[(&str, &str)]) -> RunOutput {
        let mut command = self.command(arguments);
        command.envs(variables.iter().copied());
        Process::spawn(command).wait()
    }

    /// Runs the program to completion with `input` on standard input.
    pub(crate) fn feed(&self, arguments: &[&str], input: &[u8]) -> RunOutput {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped());
        let mut process = Process::spawn(command);
        let mut stdin = process.child.stdin.take().unwrap();
        // The program may reject its input and close the pipe early.
        let _ = stdin.write_all(input);
        drop(stdin);
        process.wait()
    }

    /// Writes the program's standard input and then kills it, at whatever point it has reached.
    pub(crate) fn feed_and_kill(&self, arguments: &[&str], input: &[u8]) {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped());
        let mut process = Process::spawn(command);
        let mut stdin = process.child.stdin.take().unwrap();
        let _ = stdin.write_all(input);
        drop(stdin);
        std::thread::sleep(Duration::from_millis(fastrand::u64(..60)));
        process.signal(Signal::KILL);
        let _ = process.child.wait();
    }

    /// Starts the program.
    pub(crate) fn start(&self, arguments: &[&str]) -> Process {
        Process::spawn(self.command(arguments))
    }
}

/// A running program, killed on drop.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    out: Arc<Mutex<String>>,
    err: Arc<Mutex<String>>,
    readers: Vec<std::thread::JoinHandle<()>>,
}

impl Process {
    pub(crate) fn spawn(mut command: Command) -> Self {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut process_readers = Vec::new();
        let out = gather(child.stdout.take().unwrap(), &mut process_readers);
        let err = gather(child.stderr.take().unwrap(), &mut process_readers);
        Self { child, out, err, readers: process_readers }
    }

    /// Leaves its output where `command` sends it.
    #[cfg(target_os = "linux")]
    pub(crate) fn spawn_redirected(command: &mut Command) -> Self {
        let child = command.spawn().unwrap();
        Self { child, out: Arc::default(), err: Arc::default(), readers: Vec::new() }
    }

    /// Also returns its standard input, which stays open until dropped.
    pub(crate) fn spawn_with_input(mut command: Command) -> (Self, std::process::ChildStdin) {
        command.stdin(Stdio::piped());
        let mut process = Self::spawn(command);
        let input = process.child.stdin.take().unwrap();
        (process, input)
    }

    pub(crate) fn out(&self) -> String {
        self.out.lock().unwrap().clone()
    }

    pub(crate) fn err(&self) -> String {
        self.err.lock().unwrap().clone()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Waits for the process to exit. A signal gives the exit code that a shell would report.
    pub(crate) fn wait(mut self) -> RunOutput {
        use std::os::unix::process::ExitStatusExt;
        let mut status = None;
        until("the process has ended", || {
            status = self.child.try_wait().unwrap();
            status.is_some()
        });
        for reader in self.readers.drain(..) {
            reader.join().unwrap();
        }
        let status = status.unwrap();
        let code = status.code().or(status.signal().map(|signal| 128 + signal));
        RunOutput { code: code.unwrap(), out: self.out(), err: self.err() }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn gather(
    from: impl Read + Send + 'static,
    readers: &mut Vec<std::thread::JoinHandle<()>>,
) -> Arc<Mutex<String>> {
    let text = Arc::new(Mutex::new(String::new()));
    let shared = text.clone();
    readers.push(std::thread::spawn(move || {
        let mut from = BufReader::new(from);
        let mut line = Vec::new();
        while from.read_until(b'\n', &mut line).unwrap_or(0) > 0 {
            shared.lock().unwrap().push_str(&String::from_utf8_lossy(&line));
            line.clear();
        }
    }));
    text
}

/// Waits until a condition holds, and fails the test on timeout.
pub(crate) fn until(what: &str, holds: impl FnMut() -> bool) {
    assert!(holds_in_time(holds), "waited in vain until {what}");
}

/// Like [`until`], for a caller that can explain a timeout.
pub(crate) fn holds_in_time(mut holds: impl FnMut() -> bool) -> bool {
    let begin = Instant::now();
    while !holds() {
        if begin.elapsed() >= TIMEOUT {
            return false;
        }

        // Many conditions start a process, so a long wait polls less often.
        let pause = begin.elapsed() / 8;
        std::thread::sleep(pause.clamp(Duration::from_millis(5), Duration::from_millis(200)));
    }
    true
}
