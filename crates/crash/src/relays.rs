//! Starts and signals relay processes, and reads their marks.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::failed;
use crate::marks::{Counts, Log, Mark, history};

/// The relay processes of a run.
#[derive(Debug)]
pub struct Relays {
    program: PathBuf,
    arguments: Vec<String>,
    folder: PathBuf,
    started: usize,
    /// The running relays, in no particular order.
    pub live: Vec<RelayProcess>,
    /// The relays killed or stopped since the last comparison.
    pub dead: Vec<RelayProcess>,
}

/// One relay process.
#[derive(Debug)]
pub struct RelayProcess {
    /// Its number, unique within the run.
    pub number: usize,
    /// Its marks.
    pub log: Log,
    child: Child,
    stderr_path: PathBuf,
    marks: PathBuf,
}

impl Relays {
    /// Prepares to run relays with the harness's executable `program`, with files in `folder`.
    #[must_use]
    pub fn new(program: &Path, arguments: Vec<String>, folder: &Path) -> Self {
        Self {
            program: program.to_owned(),
            arguments,
            folder: folder.to_owned(),
            started: 0,
            live: Vec::new(),
            dead: Vec::new(),
        }
    }

    /// Starts another relay.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start(&mut self) -> io::Result<()> {
        let number = self.started;
        self.started += 1;
        let marks = self.folder.join(format!("marks-{number}"));
        let stderr_path = self.folder.join(format!("relay-{number}.log"));
        let child = Command::new(&self.program)
            .arg("relay")
            .args(&self.arguments)
            .arg("--marks")
            .arg(&marks)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(File::create(&stderr_path)?)
            .spawn()
            .map_err(|error| failed("starting a relay process", error))?;
        self.live.push(RelayProcess { number, log: Log::new(&marks), child, stderr_path, marks });
        Ok(())
    }

    /// Stops all relays gracefully.
    ///
    /// # Errors
    /// If one fails or does not exit within 20 seconds.
    pub fn stop_all(&mut self) -> io::Result<()> {
        for relay in &self.live {
            relay.signal(Signal::TERM)?;
        }
        while let Some(mut relay) = self.live.pop() {
            relay.wait_for_clean_exit()?;
            self.dead.push(relay);
        }
        Ok(())
    }

    /// Counts the messages in each phase at the time `until`, over all live relays.
    ///
    /// # Errors
    /// If a marks file cannot be read.
    pub fn counts(&mut self, until: u64) -> io::Result<Counts> {
        let mut sum = Counts::default();
        for relay in &mut self.live {
            sum += relay.log.counts(until)?;
        }
        Ok(sum)
    }

    /// Every log since the last comparison, with its relay's number.
    pub fn logs(&mut self) -> impl Iterator<Item = (usize, &mut Log)> {
        self.live.iter_mut().chain(&mut self.dead).map(|relay| (relay.number, &mut relay.log))
    }

    /// Returns the matching messages' marks from every relay since the last comparison, in time
    /// order and with the relay's number.
    ///
    /// # Errors
    /// If a marks file cannot be read.
    pub fn history(&self, of: impl Fn(u128) -> bool) -> io::Result<Vec<(usize, Mark)>> {
        let mut marks = Vec::new();
        for relay in self.live.iter().chain(&self.dead) {
            let own = history(&relay.marks, &of)?;
            marks.extend(own.into_iter().map(|mark| (relay.number, mark)));
        }
        marks.sort_by_key(|(_, mark)| mark.at);
        Ok(marks)
    }

    /// Discards dead relays and finished marks after a comparison.
    pub fn forget(&mut self) {
        self.dead.clear();
        for relay in &mut self.live {
            relay.log.forget();
        }
    }

    /// Checks that no relay has exited unexpectedly.
    ///
    /// # Errors
    /// If one has. The error names the relay and quotes the end of its log.
    pub fn check_alive(&mut self) -> io::Result<()> {
        for relay in &mut self.live {
            if let Some(status) = relay.child.try_wait()? {
                return Err(io::Error::other(format!(
                    "relay {} exited unexpectedly with {status}; output: {}",
                    relay.number,
                    relay.last_output()
                )));
            }
        }
        Ok(())
    }
}

impl RelayProcess {
    /// Sends a signal.
    ///
    /// # Errors
    /// If the process does not exist.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let pid = i32::try_from(self.child.id())
            .ok()
            .and_then(Pid::from_raw)
            .ok_or_else(|| io::Error::other("a relay without a pid"))?;
        Ok(kill_process(pid, signal)?)
    }

    /// Kills it with SIGKILL and waits for it to exit.
    ///
    /// # Errors
    /// If the kill or the wait fails.
    pub fn kill(&mut self) -> io::Result<()> {
        self.child.kill()?;
        self.child.wait().map(drop)
    }

    /// Returns the last lines of its log.
    #[must_use]
    pub fn last_output(&self) -> String {
        let bytes = std::fs::read(&self.stderr_path).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(6)..].join(" | ")
    }

    fn wait_for_clean_exit(&mut self) -> io::Result<()> {
        let begun = Instant::now();
        loop {
            match self.child.try_wait()? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => {
                    return Err(io::Error::other(format!(
                        "relay {} ended a graceful stop with {status}; output: {}",
                        self.number,
                        self.last_output()
                    )));
                }
                None if begun.elapsed() > Duration::from_secs(20) => {
                    return Err(io::Error::other(format!(
                        "relay {} did not end within 20 s of SIGTERM; output: {}",
                        self.number,
                        self.last_output()
                    )));
                }
                None => std::thread::sleep(Duration::from_millis(5)),
            }
        }
    }
}

impl Drop for RelayProcess {
    fn drop(&mut self) {
        // It has usually exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
