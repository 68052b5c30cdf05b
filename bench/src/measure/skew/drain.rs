//! How fast a backlog drains to a file, with or without having been held.

use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

use tokio::io::AsyncReadExt;

use super::rig::{BACKLOG_IDS, Rig};
use super::{BUSY_KEY, Count, Size};
use crate::failure::{During, Result};

pub(super) struct Drain {
    /// How many messages waited behind the pause when it was lifted. Empty if there was none.
    pub(super) held: Count,
    pub(super) drained: Count,
    pub(super) peak_mib: f64,
}

/// `key` is SQL. If `paused`, it must be the busy key, and the clock starts at the resume.
pub(super) async fn run(mut rig: Rig, size: Size, key: &str, paused: bool) -> Result<Drain> {
    let folder = tempfile::tempdir_in("/dev/shm").during("creating a folder on tmpfs")?;
    let path = folder.path().join("out.jsonl");
    if paused {
        rig.run(&["pause", "--key", BUSY_KEY]).await?;
    }
    rig.insert(BACKLOG_IDS, size.messages, key).await?;
    let relay = rig.relay(&format!("file:{}", path.display()))?;
    let mut held = Count::default();
    if paused {
        held = wait_until_held(&mut rig, size).await?;
        rig.run(&["resume", "--all"]).await?;
    }
    let drained = count_lines(&path, size).await?;
    let peak_mib = relay.stop(held.is_complete() && drained.is_complete()).await?;
    Ok(Drain { held, drained, peak_mib })
}

/// Polls only the last row, because counting would slow the relay down.
async fn wait_until_held(rig: &mut Rig, size: Size) -> Result<Count> {
    const HELD: &str = "SELECT count(CASE WHEN held THEN 1 END) FROM OUTBOX";
    let begun = Instant::now();
    let last = format!("{HELD} WHERE seq = {}", rig.sql("SELECT max(seq) FROM OUTBOX").await?);
    while begun.elapsed() < size.wait_max && rig.sql(&last).await? == 0 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let seconds = begun.elapsed().as_secs_f64();
    // The first message is parked, and the others are held behind it.
    Ok(Count { done: rig.sql(HELD).await?, of: size.messages - 1, seconds })
}

async fn count_lines(path: &Path, size: Size) -> Result<Count> {
    const OPERATION: &str = "reading the target";
    let begun = Instant::now();
    let (mut file, mut buffer, mut done) = (None, vec![0; 1 << 20], 0);
    while done < size.messages && begun.elapsed() < size.wait_max {
        if file.is_none() {
            file = match tokio::fs::File::open(path).await {
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                result => Some(result.during(OPERATION)?),
            };
        }
        let read = match &mut file {
            Some(file) => file.read(&mut buffer).await.during(OPERATION)?,
            None => 0,
        };
        done += buffer[..read].iter().filter(|&&byte| byte == b'\n').count() as u64;
        if read < buffer.len() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    Ok(Count { done, of: size.messages, seconds: begun.elapsed().as_secs_f64() })
}
