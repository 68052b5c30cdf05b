//! Measures disk sync rate, CPU time and memory. It reads `/proc`, so it needs Linux.

use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use crate::failure::{During, Result};
use crate::statistics::{Cpu, median, range, to_f64};

/// Measures sequential durable page writes per second, which bounds the commit rate without group
/// commit.
///
/// A virtual disk's rate varies with its neighbours' load and with recent writes, so it is sampled
/// throughout a run.
#[derive(Debug)]
pub(crate) struct DiskProbe {
    file: File,
    samples: Vec<f64>,
}

impl DiskProbe {
    const PAGE_BYTES: usize = 8_192;
    const PAGES: u64 = 512;
    const OPERATION: &str = "measuring fdatasync";

    /// Creates an unnamed file in `folder`. Like a WAL segment it is written in full first, so that
    /// no sync has to grow it.
    pub(crate) fn new(folder: &Path) -> Result<Self> {
        let mut file = tempfile::tempfile_in(folder).during(Self::OPERATION)?;
        for _ in 0..Self::PAGES {
            file.write_all(&[0; Self::PAGE_BYTES]).during(Self::OPERATION)?;
        }
        file.sync_all().during(Self::OPERATION)?;
        Ok(Self { file, samples: Vec::new() })
    }

    /// Takes a sample lasting `time`.
    pub(crate) fn sample(&mut self, time: Duration) -> Result<()> {
        let page = [7_u8; Self::PAGE_BYTES];
        let page_bytes = u64::try_from(Self::PAGE_BYTES).unwrap_or(u64::MAX);
        let start = Instant::now();
        let mut syncs = 0_u64;
        while start.elapsed() < time {
            let position = syncs % Self::PAGES * page_bytes;
            self.file
                .seek(SeekFrom::Start(position))
                .and_then(|_| self.file.write_all(&page))
                .and_then(|()| self.file.sync_data())
                .during(Self::OPERATION)?;
            syncs += 1;
        }
        self.samples.push((to_f64(syncs) / start.elapsed().as_secs_f64()).round());
        Ok(())
    }

    /// The minimum, median and maximum of the samples.
    pub(crate) fn per_s(&self) -> DiskRate {
        let [slowest, fastest] = range(self.samples.iter().copied());
        DiskRate { slowest, median: median(self.samples.clone()).round(), fastest }
    }
}

/// Durable page writes per second.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskRate {
    pub(crate) slowest: f64,
    pub(crate) median: f64,
    pub(crate) fastest: f64,
}

/// The number of cores available to this process.
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

impl Cpu {
    /// The CPU time used so far. For the servers its resolution is 10 ms.
    pub(crate) fn now(postmaster: u32, nats: u32) -> Self {
        let own = clock_gettime(ClockId::ProcessCPUTime);
        Self {
            client_us: Duration::new(
                u64::try_from(own.tv_sec).unwrap_or(0),
                u32::try_from(own.tv_nsec).unwrap_or(0),
            )
            .as_secs_f64()
                * 1e6,
            postgres_us: family_us(postmaster),
            nats_us: family_us(nats),
        }
    }
}

/// The CPU time of a process and its children, including those that have exited.
pub(crate) fn family_us(pid: u32) -> f64 {
    let mut ticks = 0;
    let Ok(entries) = fs::read_dir("/proc") else {
        return 0.0;
    };
    for entry in entries.flatten() {
        let Ok(stat) = fs::read_to_string(entry.path().join("stat")) else {
            continue;
        };
        let Some(stat) = Stat::parse(&stat) else {
            continue;
        };
        if stat.pid == pid {
            ticks += stat.own_ticks + stat.ended_children_ticks;
        } else if stat.parent == pid {
            ticks += stat.own_ticks;
        }
    }
    ticks_to_us(ticks)
}

/// The CPU time of this process's children that have exited.
pub(crate) fn ended_children_us() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").ok().and_then(|text| Stat::parse(&text));
    ticks_to_us(stat.map_or(0, |stat| stat.ended_children_ticks))
}

fn ticks_to_us(ticks: u64) -> f64 {
    to_f64(ticks) * 1e6 / to_f64(rustix::param::clock_ticks_per_second())
}

/// Finds this process's child by program name, which the kernel truncates to 15 characters.
pub(crate) fn child_named(name: &str) -> Option<u32> {
    let entries = fs::read_dir("/proc").ok()?;
    entries.flatten().find_map(|entry| {
        let text = fs::read_to_string(entry.path().join("stat")).ok()?;
        let (_, after) = text.split_once('(')?;
        let (found, _) = after.rsplit_once(')')?;
        let stat = Stat::parse(&text)?;
        (found == name && stat.parent == std::process::id()).then_some(stat.pid)
    })
}

/// A process's peak resident memory, or `None` if it has exited.
pub(crate) fn peak_resident_kib(pid: u32) -> Option<u64> {
    memory_kib(pid, "VmHWM:")
}

/// A process's current resident memory, or `None` if it has exited.
pub(crate) fn resident_kib(pid: u32) -> Option<u64> {
    memory_kib(pid, "VmRSS:")
}

fn memory_kib(pid: u32, name: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().strip_suffix("kB")?.trim().parse().ok()
}

/// The relevant fields of `/proc/PID/stat`.
#[derive(Debug, PartialEq)]
struct Stat {
    pid: u32,
    parent: u32,
    own_ticks: u64,
    ended_children_ticks: u64,
}

impl Stat {
    fn parse(text: &str) -> Option<Self> {
        // The name is in parentheses, and may itself contain spaces and parentheses.
        let (head, tail) = text.rsplit_once(')')?;
        let pid = head.split_whitespace().next()?.parse().ok()?;
        let fields: Vec<&str> = tail.split_whitespace().collect();
        let number = |index: usize| fields.get(index)?.parse::<u64>().ok();
        Some(Self {
            pid,
            parent: fields.get(1)?.parse().ok()?,
            own_ticks: number(11)? + number(12)?,
            ended_children_ticks: number(13)? + number(14)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stat_line_is_read_past_a_name_with_parentheses() {
        let line = "42 (a (b) c) S 7 42 42 0 -1 4194560 1 2 3 4 110 20 30 4 20 0 1 0 100";
        assert_eq!(
            Stat::parse(line),
            Some(Stat { pid: 42, parent: 7, own_ticks: 130, ended_children_ticks: 34 })
        );
        assert_eq!(Stat::parse("nothing"), None);
    }

    #[test]
    fn processor_time_of_this_process_grows_with_work() {
        let own = std::process::id();
        let before = Cpu::now(own, own);
        let start = Instant::now();
        while start.elapsed() < Duration::from_millis(60) {
            std::hint::black_box(start);
        }
        let taken = Cpu::now(own, own).since(before);
        assert!(taken.client_us > 5_000.0, "{taken:?}");
        assert!(taken.postgres_us > 0.0, "{taken:?}");
    }

    #[test]
    fn the_peak_of_this_process_is_known() {
        assert!(peak_resident_kib(std::process::id()) > Some(1_000));
        assert_eq!(peak_resident_kib(0), None);
    }

    #[test]
    fn every_sample_of_a_disk_counts() -> Result<()> {
        let mut probe = DiskProbe::new(&std::env::temp_dir())?;
        for _ in 0..3 {
            probe.sample(Duration::from_millis(20))?;
        }
        let rate = probe.per_s();
        assert!(rate.slowest > 0.0, "{rate:?}");
        assert!(rate.slowest <= rate.median && rate.median <= rate.fastest, "{rate:?}");
        Ok(())
    }
}
