//! The multi-version state against a model that keeps a full copy of every revision.

use super::*;
use crate::disk::FileSystem;
use crate::{Operation, RangeRequest, Txn};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

struct NoLeases;

impl Leases for NoLeases {
    fn exists(&self, _lease: LeaseId) -> bool {
        false
    }

    fn moved(&mut self, _key: &Bytes, _from: LeaseId, _to: LeaseId) {}
}

#[derive(Clone, Debug, PartialEq)]
struct ModelKey {
    value: Vec<u8>,
    create: u64,
    modified: u64,
    version: u64,
}

type ModelState = BTreeMap<Vec<u8>, ModelKey>;

/// Every revision's whole state, from 1 on.
struct Model {
    states: Vec<ModelState>,
    compacted: u64,
}

impl Model {
    fn revision(&self) -> u64 {
        self.states.len() as u64
    }

    fn at(&self, revision: u64) -> &ModelState {
        &self.states[revision as usize - 1]
    }

    fn change(&mut self, steps: &[Step]) {
        let revision = self.revision() + 1;
        let mut state = self.at(revision - 1).clone();
        let mut is_changed = false;
        for step in steps {
            match step {
                Step::Put(key, value) => {
                    let old = state.get(key);
                    let (create, version) = old.map_or((revision, 1), |o| (o.create, o.version + 1));
                    let value = value.clone();
                    state.insert(key.clone(), ModelKey { value, create, modified: revision, version });
                    is_changed = true;
                }
                Step::Delete(key) => is_changed |= state.remove(key).is_some(),
            }
        }
        if is_changed {
            self.states.push(state);
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
}

#[derive(Clone, Debug)]
enum Action {
    Txn(Vec<Step>),
    /// Compact to this part of what is left, in percent.
    Compact(u64),
    /// The engine catches up.
    Save,
    /// The index is written; it is there at the next start.
    WriteIndex,
    /// Start again from what the engine holds.
    Restart,
}

fn action() -> impl Strategy<Value = Action> {
    let key = prop::collection::vec(b'a'..=b'c', 1..3);
    let value = prop::collection::vec(any::<u8>(), 0..40);
    let step = prop_oneof![
        3 => (key.clone(), value).prop_map(|(key, value)| Step::Put(key, value)),
        1 => key.prop_map(Step::Delete),
    ];
    prop_oneof![
        12 => prop::collection::vec(step, 1..4).prop_map(Action::Txn),
        1 => (0u64..=100).prop_map(Action::Compact),
        2 => Just(Action::Save),
        1 => Just(Action::WriteIndex),
        1 => Just(Action::Restart),
    ]
}

/// So small that nearly every save fills a file.
const FILE: u64 = 200;

/// The state under test with a simple saver.
struct Subject {
    dir: tempfile::TempDir,
    engine: Engine,
    mvcc: Mvcc,
    appender: Appender,
    unsaved: Vec<Changes>,
}

impl Subject {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(&dir.path().join("state"), 8 << 20).unwrap();
        let mvcc = load(&engine, dir.path(), Meta { revision: 1, settled: 1, ..Meta::default() });
        let appender = Appender::new(mvcc.history().clone(), 1, FILE);
        Self { dir, engine, mvcc, appender, unsaved: Vec::new() }
    }

    fn txn(&mut self, steps: &[Step]) {
        let operations = steps
            .iter()
            .map(|step| match step {
                Step::Put(key, value) => Operation::put(key.clone(), value.clone()),
                Step::Delete(key) => Operation::delete(key.clone()),
            })
            .collect();
        let (result, changes) = self.mvcc.write().txn(&Txn::always(operations), &mut NoLeases).unwrap();
        result.unwrap();
        self.unsaved.extend(changes);
    }

    fn save(&mut self) {
        self.unsaved.drain(..).for_each(|changes| self.appender.add(&changes));
        self.appender.sync().unwrap();
        self.mvcc.saved(self.mvcc.revision());
        let history = self.mvcc.history();
        while let Some(mut settling) = Settling::begin(history, self.mvcc.compacted()) {
            while !settling.step(history, &self.engine).unwrap() {}
            history.forget(settling.to).unwrap();
        }
    }

    fn restart(&mut self) {
        self.save();
        let (revision, compacted) = (self.mvcc.revision(), self.mvcc.compacted());
        let meta = Meta { revision, compacted, settled: self.mvcc.history().settled(), ..Meta::default() };
        self.mvcc = load(&self.engine, self.dir.path(), meta);
        self.appender = Appender::new(self.mvcc.history().clone(), revision, FILE);
    }

    fn records_in_engine(&self) -> usize {
        self.engine.scan(b"r", b"s").count()
    }
}

fn load(engine: &Engine, dir: &std::path::Path, meta: Meta) -> Mvcc {
    let (history, index) = (dir.join("history"), Some(dir.join("index")));
    let files = Files { disk: Arc::new(FileSystem), engine: "state".into(), history, index };
    // Little memory, so that most reads go to the disk once it has the changes.
    Mvcc::load(engine.clone(), meta, 2000, files).unwrap().0
}

fn check(subject: &Subject, model: &Model) {
    assert_eq!(subject.mvcc.revision(), model.revision());
    assert_eq!(subject.mvcc.live_keys(), model.at(model.revision()).len() as u64);
    for revision in model.compacted.max(1)..=model.revision() {
        let request = RangeRequest { revision, ..RangeRequest::prefix("") };
        let found = subject.mvcc.range(&request).unwrap();
        let heads = subject.mvcc.heads(Bytes::new(), b"", revision).unwrap();
        assert_eq!(
            subject.mvcc.resolve(heads, revision).unwrap(),
            found.kvs,
            "a scan at revision {revision}"
        );
        let shown: ModelState = found
            .kvs
            .into_iter()
            .map(|kv| {
                let key = ModelKey {
                    value: kv.value.to_vec(),
                    create: kv.create_revision,
                    modified: kv.mod_revision,
                    version: kv.version,
                };
                (kv.key.to_vec(), key)
            })
            .collect();
        assert_eq!(&shown, model.at(revision), "at revision {revision}");
    }
    check_events(subject, model);
}

/// Replaying events from any retained revision gives the newest state.
fn check_events(subject: &Subject, model: &Model) {
    let from = model.compacted.max(1) + 1;
    let mut state = model.at(from - 1).clone();
    let mut next = from;
    let mut revisions = BTreeSet::new();
    while next <= model.revision() {
        let step = subject.mvcc.events(b"", b"", next, true).unwrap();
        for event in step.events {
            let (key, revision) = (event.kv.key.to_vec(), event.kv.mod_revision);
            revisions.insert(revision);
            if let Some(previous) = event.previous {
                assert_eq!(state.get(&key).map(|old| old.modified), Some(previous.mod_revision));
            }
            match event.kind {
                crate::EventKind::Delete => assert!(state.remove(&key).is_some()),
                crate::EventKind::Put => {
                    let (value, version) = (event.kv.value.to_vec(), event.kv.version);
                    let create = event.kv.create_revision;
                    state.insert(key, ModelKey { value, create, modified: revision, version });
                }
            }
        }
        next = step.revision + 1;
    }
    assert_eq!(&state, model.at(model.revision()));
    assert_eq!(revisions, (from..=model.revision()).collect(), "each revision once");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn behaves_like_a_copy_of_every_revision(actions in prop::collection::vec(action(), 1..60)) {
        let mut subject = Subject::new();
        let mut model = Model { states: vec![ModelState::new()], compacted: 0 };
        for action in actions {
            match action {
                Action::Txn(steps) => {
                    let mut keys = BTreeSet::new();
                    let steps: Vec<Step> = steps
                        .into_iter()
                        .filter(|step| match step {
                            Step::Put(key, _) | Step::Delete(key) => keys.insert(key.clone()),
                        })
                        .collect();
                    subject.txn(&steps);
                    model.change(&steps);
                }
                Action::Compact(percent) => {
                    let left = model.revision() - model.compacted;
                    let to = model.compacted + left * percent / 100;
                    if to > model.compacted {
                        subject.save();
                        subject.mvcc.write().compact(to).unwrap();
                        model.compacted = to;
                    }
                }
                Action::Save => subject.save(),
                Action::WriteIndex => {
                    let index = subject.dir.path().join("index");
                    let disk: Arc<dyn Disk> = Arc::new(FileSystem);
                    subject.mvcc.write_index(&disk, &index).unwrap().publish(&FileSystem).unwrap();
                }
                Action::Restart => subject.restart(),
            }
        }
        check(&subject, &model);
        subject.restart();
        check(&subject, &model);
        // What the last file replaced is removed when that moves to the engine.
        let unsettled = records(&subject.engine, subject.mvcc.history(), subject.mvcc.history().settled() + 1, u64::MAX);
        let (kept, live) = (subject.records_in_engine(), model.at(model.revision()).len());
        if model.compacted == model.revision() {
            let most = live + unsettled.count();
            prop_assert!(kept <= most, "compaction leaves only what is needed: {kept} of {most}");
        }
    }
}

#[test]
fn large_values_come_back_whole_and_leave_nothing() {
    let mut subject = Subject::new();
    let large: Vec<u8> = (0..1_500_000u32).map(|number| number as u8).collect();
    let put = |subject: &mut Subject, key: &[u8], value: &[u8]| {
        subject.txn(&[Step::Put(key.to_vec(), value.to_vec())]);
        subject.save();
    };
    let read = |subject: &Subject, revision| {
        let found = subject.mvcc.range(&RangeRequest { revision, ..RangeRequest::key("k") });
        found.map(|found| found.kvs[0].value.to_vec())
    };
    put(&mut subject, b"k", &large);
    // What does not shrink fills a file.
    let noise: Vec<u8> =
        (0..1000u32).map(|number| (number.wrapping_mul(2_654_435_761) >> 21) as u8).collect();
    put(&mut subject, b"other", &noise);
    assert!(read(&subject, 2).unwrap() == large, "from its file");
    subject.mvcc.write().compact(3).unwrap();
    subject.restart();
    assert_eq!((subject.mvcc.history().settled(), subject.records_in_engine()), (2, 1));
    assert!(read(&subject, 3).unwrap() == large, "from the engine");
    put(&mut subject, b"k", &noise);
    put(&mut subject, b"other", &noise);
    subject.mvcc.write().compact(5).unwrap();
    subject.restart();
    assert_eq!(subject.engine.scan_raw(&[], &[0xff]).count(), 2, "no part is left");
    assert!(read(&subject, 5).unwrap() == noise);
    assert!(matches!(read(&subject, 3), Err(StoreError::Compacted { .. })));
}

#[test]
fn a_history_file_that_is_damaged_or_gone_is_named() {
    let mut subject = Subject::new();
    for number in 0..4 {
        subject.txn(&[Step::Put(b"k".to_vec(), vec![number; 300])]);
        subject.save();
    }
    let dir = subject.dir.path().join("history");
    let open = |revision| History::open(&(Arc::new(FileSystem) as Arc<dyn Disk>), &dir, 1, revision).err();
    assert!(open(5).is_none());
    let first = dir.join(format!("{:016x}", 2));
    let mut bytes = std::fs::read(&first).unwrap();
    bytes[40] ^= 1;
    std::fs::write(&first, bytes).unwrap();
    assert!(matches!(open(5), Some(StoreError::Corrupt { file, .. }) if file == first));
    std::fs::remove_file(&first).unwrap();
    assert!(matches!(open(5), Some(StoreError::Corrupt { file, .. }) if file == first));
}
