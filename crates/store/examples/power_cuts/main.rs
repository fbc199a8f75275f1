//! Cuts the power under a working store, again and again: `power_cuts CUTS SEED`. Needs root.
//!
//! The store runs in a child process on an ext4 loop device. A cut kills the child and shuts the file
//! system down without flushing, so that all unsynced data is lost. The next child must find every
//! acknowledged write. The seed fixes the writes and the kind of each cut, not thread timing.

#![expect(clippy::print_stdout, reason = "the report is this program's output")]

mod volume;
mod workload;

use anyhow::{Context as _, Result, bail, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;
use volume::Volume;

/// How often, a millisecond apart, a condition is polled before the run fails.
const POLLS: u32 = 120_000;

/// What the store is doing when the power goes.
#[derive(Clone, Copy, Debug)]
enum Phase {
    Open,
    Write,
    Checkpoint,
    Compaction,
    SnapshotInstall,
}

/// Stores take turns: how many members each has, and the cuts that it goes through.
const SERIES: [(u64, &[Phase]); 2] = {
    use Phase::{Checkpoint, Compaction, Open, SnapshotInstall, Write};
    [
        (1, &[Open, Write, Compaction, Checkpoint, Compaction, Open, Checkpoint]),
        (3, &[SnapshotInstall, Open, SnapshotInstall]),
    ]
};

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [cuts, seed] => run(cuts.parse().context("CUTS")?, seed.parse().context("SEED")?),
        [dir, members, seed, acknowledged] => {
            workload::run(Path::new(dir), members.parse()?, seed.parse()?, acknowledged.parse()?)
        }
        _ => bail!("usage: power_cuts CUTS SEED"),
    }
}

fn run(cuts: usize, seed: u64) -> Result<()> {
    volume::unshare_mounts()?;
    let mut random = StdRng::seed_from_u64(seed);
    let (mut done, mut writes) = (0, 0);
    for (members, phases) in SERIES.into_iter().cycle() {
        if done == cuts {
            break;
        }
        let (volume, data_seed) = (Volume::create()?, random.random());
        let mut acknowledged = 0;
        for phase in phases.iter().take(cuts - done) {
            let mut writer = Writer::start(&volume, [members, data_seed, acknowledged])?;
            writer.reach(*phase, &mut random).with_context(|| format!("seed {seed}, after cut {done}"))?;
            acknowledged = acknowledged.max(writer.kill()?);
            volume.cut_power(random.random())?;
            done += 1;
            println!("cut {done}: {phase:?}, {members} member(s), {acknowledged} writes acknowledged");
        }
        let mut last = Writer::start(&volume, [members, data_seed, acknowledged])?;
        last.wait_for_lines("verified", 1).with_context(|| format!("seed {seed}, after cut {done}"))?;
        writes += acknowledged;
    }
    println!("{done} power cuts, {writes} acknowledged writes, none lost (seed {seed})");
    Ok(())
}

/// The child process. It reports to a file outside the volume.
struct Writer<'a> {
    child: Child,
    report: tempfile::NamedTempFile,
    volume: &'a Volume,
}

impl<'a> Writer<'a> {
    fn start(volume: &'a Volume, numbers: [u64; 3]) -> Result<Self> {
        let report = tempfile::NamedTempFile::new()?;
        let mut command = Command::new("/proc/self/exe");
        command.arg(volume.path()).args(numbers.map(|number| number.to_string()));
        Ok(Self { child: command.stdout(File::create(&report)?).spawn()?, report, volume })
    }

    /// Returns at a random moment of a phase.
    fn reach(&mut self, phase: Phase, random: &mut StdRng) -> Result<()> {
        let root = self.volume.path();
        let spread = match phase {
            Phase::Open => self.wait_for_lines("opening", 1).map(|()| 80)?,
            Phase::Write => self.wait_for_lines("acknowledged", random.random_range(1..60)).map(|()| 5)?,
            Phase::Compaction => self.wait_for_lines("compacted", random.random_range(1..4)).map(|()| 80)?,
            Phase::Checkpoint => {
                self.wait_for_lines("acknowledged", random.random_range(1..60))?;
                let written = || fs::metadata(root.join("1/state/db")).and_then(|db| db.modified()).ok();
                let before = written();
                self.wait("a checkpoint", || written() != before).map(|()| 2)?
            }
            Phase::SnapshotInstall => {
                self.wait_for_lines("verified", 1)?;
                let files =
                    || (1..=3).flat_map(|member| fs::read_dir(root.join(member.to_string()))).flatten();
                let is_snapshot =
                    |file: fs::DirEntry| file.file_name().to_string_lossy().starts_with("snapshot-");
                self.wait("a snapshot", || files().flatten().any(is_snapshot)).map(|()| 60)?
            }
        };
        std::thread::sleep(Duration::from_millis(spread).mul_f64(random.random()));
        ensure!(self.child.try_wait()?.is_none(), "the store failed");
        Ok(())
    }

    fn wait_for_lines(&mut self, word: &str, count: usize) -> Result<()> {
        let report = self.report.path().to_owned();
        self.wait(word, || fs::read_to_string(&report).is_ok_and(|text| text.matches(word).count() >= count))
    }

    fn wait(&mut self, what: &str, condition: impl Fn() -> bool) -> Result<()> {
        for _ in 0..POLLS {
            ensure!(self.child.try_wait()?.is_none(), "the store failed before: {what}");
            if condition() {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        bail!("timed out waiting for: {what}")
    }

    /// Returns the number of the last acknowledged write.
    fn kill(mut self) -> Result<u64> {
        self.child.kill()?;
        self.child.wait()?;
        let report = fs::read_to_string(&self.report)?;
        Ok(report
            .lines()
            .filter_map(|line| line.strip_prefix("acknowledged ")?.parse().ok())
            .max()
            .unwrap_or(0))
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
