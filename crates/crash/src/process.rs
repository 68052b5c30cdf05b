//! The child processes of the chain and the workers' run, from both sides.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use crate::failed;

/// A child process, and the command that restarts it.
pub(crate) struct Process {
    command: Command,
    child: Child,
    log: PathBuf,
}

impl Process {
    pub(crate) fn start(mut command: Command, log: PathBuf) -> io::Result<Self> {
        let child = Self::spawn(&mut command, &log)?;
        Ok(Self { command, child, log })
    }

    fn spawn(command: &mut Command, log: &Path) -> io::Result<Child> {
        let log = File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log).spawn()
    }

    pub(crate) fn kill(&mut self) -> io::Result<()> {
        self.child.kill()?;
        self.child.wait().map(drop)
    }

    pub(crate) fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    pub(crate) fn check_alive(&mut self) -> io::Result<()> {
        let Some(status) = self.child.try_wait()? else { return Ok(()) };
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        Err(failed(
            "running a process",
            format!("{status}: {}", log.lines().last().unwrap_or_default()),
        ))
    }

    pub(crate) fn restart(&mut self) -> io::Result<()> {
        self.child = Self::spawn(&mut self.command, &self.log)?;
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Returns a future that completes on SIGTERM, or when the harness closes our standard input.
pub(crate) fn stopped() -> io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let (gone, harness) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || {
        drop(io::stdin().read_to_end(&mut Vec::new()));
        drop(gone);
    });
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = harness => {}
        }
    })
}
