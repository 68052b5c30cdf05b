//! Gets the database password from a command, such as a vendor's tool that prints a login token.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use sendoff_core::backend::{Setting, SettingKind};
use sendoff_core::{Error, ErrorKind, Result};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

pub(crate) const PASSWORD_COMMAND: Setting =
    Setting::new("password_command", SettingKind::Secret(|text| SettingKind::Text.check(text)))
        .help("Shell command that prints the PostgreSQL or MySQL password for each new connection");

const TIMEOUT: Duration = Duration::from_secs(30);
const SLOW: Duration = Duration::from_secs(5);
/// Connections that open together share one run, since vendors' tools take a second of CPU.
const SHARED_FOR: Duration = Duration::from_secs(2);
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// When the last run ended, and why it failed.
type LastRun = Option<(Instant, Result<(), String>)>;

#[derive(Clone)]
pub(crate) struct PasswordCommand {
    command: Arc<str>,
    /// Locked during a run.
    last_run: Arc<Mutex<LastRun>>,
    password: watch::Sender<String>,
}

impl std::fmt::Debug for PasswordCommand {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PasswordCommand").finish_non_exhaustive()
    }
}

impl PasswordCommand {
    pub(crate) fn new(command: &str) -> Self {
        let password = watch::Sender::default();
        Self { command: command.into(), last_run: Arc::default(), password }
    }

    /// The output of the last run that succeeded.
    pub(crate) fn password(&self) -> String {
        self.password.borrow().clone()
    }

    /// Runs the command, unless it has just run.
    pub(crate) async fn refresh(&self, address: &str) -> Result<()> {
        let (this, mut last_run) = (self.clone(), Arc::clone(&self.last_run).lock_owned().await);
        let result = match last_run.clone() {
            Some((ended, result)) if ended.elapsed() < SHARED_FOR => result,
            // A task, so that a run that outlasts its caller still serves the retry.
            _ => tokio::spawn(async move {
                let started = Instant::now();
                let output = timeout(TIMEOUT, run(&this.command)).await;
                if started.elapsed() > SLOW {
                    let took = started.elapsed();
                    tracing::warn!("password_command took {took:.0?}, so connections may time out");
                }
                let result = output
                    .unwrap_or_else(|_| Err(format!("it did not finish within {TIMEOUT:?}")))
                    .map(|password| drop(this.password.send_replace(password)));
                *last_run = Some((Instant::now(), result.clone()));
                result
            })
            .await
            .unwrap_or_else(|_| Err("it was cancelled".to_owned())),
        };
        result.map_err(|detail| {
            Error::new(ErrorKind::Denied, "running password_command")
                .subject(address)
                .detail(detail)
                .advice("run it in a shell as the same user; it must print only the password")
        })
    }
}

/// Errors quote neither the command nor its output.
async fn run(command: &str) -> Result<String, String> {
    let failed = |error: std::io::Error| error.to_string();
    let mut shell = Shell::start(command).map_err(failed)?;
    let mut output = Vec::new();
    if let Some(stdout) = shell.0.stdout.take() {
        let mut stdout = stdout.take(OUTPUT_BYTES_MAX + 1);
        // A daemon that the command has started may keep the pipe open.
        let exited = async {
            drop(shell.0.wait().await);
            sleep(Duration::from_millis(500)).await;
        };
        tokio::select! {
            biased;
            read = stdout.read_to_end(&mut output) => read.map(drop).map_err(failed)?,
            () = exited => {}
        }
    }
    if output.len() as u64 > OUTPUT_BYTES_MAX {
        return Err(format!("it printed more than {OUTPUT_BYTES_MAX} bytes"));
    }
    let status = shell.0.wait().await.map_err(failed)?;
    if !status.success() {
        return Err(format!("it failed ({status})"));
    }
    let text = String::from_utf8(output).map_err(|_| "its output is not UTF-8")?;
    match text.trim_start_matches('\u{feff}').trim_matches(['\r', '\n']) {
        "" => Err("it printed nothing".to_owned()),
        text if text.contains(['\n', '\0']) => Err("its output is not one line of text".to_owned()),
        password => Ok(password.to_owned()),
    }
}

/// Dropping it before it has exited kills it, and on Unix also the programs that it started.
struct Shell(Child);

impl Shell {
    fn start(command: &str) -> std::io::Result<Self> {
        let mut shell = Command::new(if cfg!(windows) { "cmd" } else { "/bin/sh" });
        #[cfg(windows)]
        shell.raw_arg(format!("/S /C \"{command}\""));
        #[cfg(unix)]
        shell.args(["-c", command]).process_group(0);
        shell.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn().map(Self)
    }
}

#[cfg(unix)]
impl Drop for Shell {
    fn drop(&mut self) {
        use rustix::process::{Pid, Signal, kill_process_group};
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_one_line_from_a_successful_run_is_a_password() {
        assert_eq!(run(r"printf '\357\273\277 a b \r\n\n'").await.unwrap(), " a b ");
        assert_eq!(run("printf %65536s x").await.unwrap().len(), 65_536);
        for (command, reason) in [
            ("printf %65537s s3cret", "more than"),
            ("yes s3cret", "more than"),
            ("echo s3cret; exit 3", "status: 3"),
            ("echo s3cret; echo s3cret", "one line"),
            (r"printf 's3cret\377'", "UTF-8"),
            ("cat # s3cret", "nothing"),
        ] {
            let error = PasswordCommand::new(command).refresh("db").await.unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("s3cret"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_daemon_that_keeps_the_pipe_open_is_not_awaited() {
        let command = "while sleep 0.1 && echo; do :; done 2>&- & echo token";
        assert_eq!(timeout(TIMEOUT, run(command)).await.unwrap().unwrap(), "token");
    }

    #[tokio::test]
    async fn callers_share_a_run_even_if_the_first_gives_up() {
        let runs = tempfile::NamedTempFile::new().unwrap();
        let path = runs.path().display();
        let command = PasswordCommand::new(&format!("printf x >>{path}; sleep 0.2; cat {path}"));
        drop(timeout(Duration::from_millis(50), command.refresh("db")).await);
        tokio::try_join!(command.refresh("db"), command.refresh("db")).unwrap();
        assert_eq!(command.password(), "x");

        tokio::time::pause();
        tokio::time::advance(SHARED_FOR).await;
        tokio::time::resume();
        command.refresh("db").await.unwrap();
        assert_eq!(command.password(), "xx");
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_hangs_times_out() {
        let error = PasswordCommand::new("sleep 60 | cat").refresh("db").await.unwrap_err();
        assert!(error.to_string().contains("within 30s"), "{error}");
    }
}
