//! Interrupts every plan before and after each of its steps, twice in a row, and then lets the command finish.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use futures::FutureExt as _;

use super::*;
use crate::cluster::extra_args::ExtraArgs;
use crate::fixtures;
use crate::host::programs::PROGRAMS;

/// Real files, and daemons that fail to start if their program or unit says "broken".
struct Machine {
    root: tempfile::TempDir,
    host: Host,
    /// The program and the unit with which each daemon runs.
    running: RefCell<BTreeMap<String, String>>,
    /// How many more moments pass before the command is killed.
    moments: Cell<usize>,
}

impl System for &Machine {
    fn say(&self, _: &str) {}

    fn is_ready(&self, daemon: &str) -> bool {
        self.running.borrow().contains_key(daemon)
    }

    async fn perform(&self, step: &Step, target: &Installation, journal: &Journal) -> anyhow::Result<()> {
        self.pass_moment().await;
        system::change_files(step, target, journal)?;
        let mut outcome = Ok(());
        if let Step::Start(name) | Step::Restart(name) | Step::Remove(name) = step {
            let unit = self.host.units.join(format!("{name}.service"));
            self.running.borrow_mut().remove(*name);
            if matches!(step, Step::Remove(_)) {
                files::remove(&unit)?;
            } else {
                let state = fs::read_to_string(target.host.programs.join(name))? + &fs::read_to_string(unit)?;
                if state.contains("broken") {
                    outcome = Err(anyhow!("{name} keeps exiting"));
                } else {
                    self.running.borrow_mut().insert((*name).to_owned(), state);
                }
            }
        }
        self.pass_moment().await;
        outcome
    }
}

impl Machine {
    fn blank() -> Self {
        // Thousands of syncs would take minutes on a disk.
        let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let host = Host { programs: root.path().join("bin"), ..fixtures::host(root.path()) };
        let machine = Self { root, host, running: RefCell::default(), moments: Cell::new(usize::MAX) };
        machine.unpack("bin", "old", "");
        machine
    }

    fn installed() -> Self {
        let machine = Self::blank();
        install(&machine).now_or_never().unwrap().unwrap();
        machine
    }

    fn unpack(&self, directory: &str, release: &str, broken: &str) -> PathBuf {
        let directory = self.root.path().join(directory);
        for name in PROGRAMS {
            files::write(&directory.join(name), if name == broken { "broken" } else { release }, 0o755)
                .unwrap();
        }
        directory
    }

    async fn pass_moment(&self) {
        match self.moments.get().checked_sub(1) {
            Some(left) => self.moments.set(left),
            None => std::future::pending().await,
        }
    }

    /// All files and daemons, without what differs between two machines.
    fn state(&self) -> BTreeMap<String, String> {
        let mut state = self.running.borrow().clone();
        for directory in [&self.host.programs, &self.host.units, &self.host.configuration] {
            for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
                let name = format!("file {}", entry.file_name().display());
                state.insert(name, fs::read_to_string(entry.path()).unwrap_or_default());
            }
        }
        state.values_mut().for_each(|text| *text = text.replace(self.root.path().to_str().unwrap(), ""));
        state
    }
}

async fn install(machine: &Machine) -> anyhow::Result<()> {
    let mut change = Change::open(&machine.host, machine)?;
    change.begin_install(&[("command", "init".to_owned())])?;
    change.install(&fixtures::installation(&machine.host), async || Ok(())).await?;
    change.finish_install()
}

async fn reconfigure(machine: &Machine, kubelet_flag: &str) -> anyhow::Result<()> {
    let mut change = Change::open(&machine.host, machine)?;
    let mut new = change.base()?;
    new.extra_args =
        new.extra_args.merged(&ExtraArgs::default().with("kubelet", &[kubelet_flag.parse().unwrap()]));
    new.features.remove(&Feature::ServiceLoadBalancer);
    new.network.disabled.insert(Feature::Dns);
    change.reconfigure(&new, false, "rolled back").await?;
    change.finish()
}

async fn upgrade(machine: &Machine, release: &str) -> anyhow::Result<()> {
    let mut change = Change::open(&machine.host, machine)?;
    change.upgrade(&change.base()?, &machine.root.path().join(release)).await?;
    change.finish()
}

/// Checks that no interruption changes how a command ends, and returns that end.
fn converges(
    prepare: impl Fn() -> Machine,
    command: impl AsyncFn(&Machine) -> anyhow::Result<()>,
) -> (Result<(), String>, BTreeMap<String, String>) {
    let finish = |machine: &Machine| {
        machine.moments.set(usize::MAX);
        (command(machine).now_or_never().unwrap().map_err(|error| format!("{error:#}")), machine.state())
    };
    let undisturbed = prepare();
    let expected = finish(&undisturbed);
    let moments = usize::MAX - undisturbed.moments.get();
    assert!(moments >= 10);
    for first in 0..moments {
        let machine = prepare();
        machine.moments.set(first);
        assert!(command(&machine).now_or_never().is_none());
        machine.moments.set(first * 7 % 8);
        assert!(command(&machine).now_or_never().is_none());
        assert_eq!(finish(&machine), expected, "interrupted at moment {first}");
    }
    expected
}

#[test]
fn an_installation_resumes() {
    let (outcome, state) = converges(Machine::blank, install);
    assert_eq!(outcome, Ok(()));
    assert!(state.contains_key("kube-apiserver") && state.contains_key("kubelet"));
    assert!(state.contains_key("file host.json") && !state.contains_key("file journal.json"));
}

#[test]
fn a_change_of_settings_resumes_or_rolls_back() {
    let (outcome, state) =
        converges(Machine::installed, async |machine| reconfigure(machine, "max-pods=5").await);
    assert_eq!(outcome, Ok(()));
    assert!(state["kubelet"].contains("--max-pods=5") && !state.contains_key("kube-dns"));

    let (outcome, state) =
        converges(Machine::installed, async |machine| reconfigure(machine, "broken").await);
    assert_eq!(outcome.unwrap_err(), "rolled back: kubelet keeps exiting");
    assert_eq!(state, Machine::installed().state());
}

#[test]
fn an_upgrade_from_a_tarball_or_a_package_resumes_or_rolls_back() {
    for (release, broken) in ["tarball", "bin"].into_iter().flat_map(|to| [(to, ""), (to, "kubelet")]) {
        let prepare = || {
            let machine = Machine::installed();
            if release == "bin" {
                programs::keep_previous(&machine.host.programs).unwrap();
            }
            machine.unpack(release, "new", broken);
            machine
        };
        let (outcome, state) = converges(prepare, async |machine| upgrade(machine, release).await);
        if broken.is_empty() {
            assert_eq!(outcome, Ok(()));
            assert!(state["kube-apiserver"].starts_with("new") && state["file kubeadm"] == "new");
            assert!(state.keys().eq(Machine::installed().state().keys()));
        } else {
            assert_eq!(
                outcome.unwrap_err(),
                "this host was rolled back to its previous release: kubelet keeps exiting"
            );
            assert_eq!(state, Machine::installed().state());
        }
    }
}

#[test]
fn a_half_replaced_directory_is_not_taken_for_a_release() {
    let machine = Machine::installed();
    machine.unpack("tarball", "new", "");
    machine.moments.set(3);
    assert!(upgrade(&machine, "tarball").now_or_never().is_none());
    machine.moments.set(usize::MAX);
    let refusal = reconfigure(&machine, "max-pods=5").now_or_never().unwrap().unwrap_err();
    assert!(refusal.to_string().contains("kubeadm upgrade apply"), "{refusal}");
    let error = upgrade(&machine, "bin").now_or_never().unwrap().unwrap_err();
    assert!(error.to_string().contains("rolled back"), "{error}");
    assert_eq!(machine.state(), Machine::installed().state());
}

#[test]
fn without_the_previous_programs_no_rollback_is_claimed() {
    let machine = Machine::installed();
    machine.unpack("bin", "new", "kube-apiserver");
    let error = upgrade(&machine, "bin").now_or_never().unwrap().unwrap_err().to_string();
    assert!(error.contains("the previous programs are gone") && !error.contains("rolled back"), "{error}");
}

#[test]
fn only_the_daemons_that_differ_are_restarted() {
    let old = fixtures::installation(&fixtures::host(Path::new("/nonexistent")));
    let mut new = old.clone();
    new.features.remove(&Feature::ServiceLoadBalancer);
    let steps = plan::reconfigure(&[old.clone(), new.clone()], &new, false);
    assert_eq!(steps, [Step::WriteFiles, Step::Restart("kube-controller-manager")]);
    new.control_plane.as_mut().unwrap().address = [10, 0, 0, 2].into();
    assert_eq!(plan::reconfigure(&[old], &new, false)[0], Step::ReplaceAddress([10, 0, 0, 1].into()));
}

#[test]
fn a_host_that_was_broken_before_its_upgrade_can_still_be_mended() {
    let machine = Machine::installed();
    machine.running.borrow_mut().remove("kubelet");
    let mut broken = Installation::require(&machine.host).unwrap();
    broken.extra_args = ExtraArgs::default().with("kubelet", &["broken".parse().unwrap()]);
    broken.write_files().unwrap();
    machine.unpack("tarball", "new", "");
    let error = upgrade(&machine, "tarball").now_or_never().unwrap().unwrap_err();
    assert!(error.to_string().contains("the previous release is back but not ready"), "{error}");
    assert_eq!(machine.state()["file kubeadm"], "old");
    reconfigure(&machine, "broken-").now_or_never().unwrap().unwrap();
}
