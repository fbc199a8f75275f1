//! The trash on a temporary directory.

use jiff::Timestamp;
use serde_json::Value;

use super::victims::{self, Kept};
use super::*;
use crate::cluster::standalone::Standalone;
use crate::host::disk::FileSystem;
use crate::host::thresholds::{Amounts, Periods, thresholds};

fn task(volume: &str, operation: &str, second: i64) -> Task {
    let time = |second: i64| Value::from(Timestamp::from_second(second).unwrap().to_string());
    let task = json!({"version": 1, "operation": operation, "volume": volume, "directory": format!("{volume}_ns_c"),
        "claim": "ns/c", "deletedAt": time(second), "expiresAt": time(second + 7 * 86_400)});
    Task::read(&task.to_string()).unwrap()
}

/// Creates a volume with one file, and moves it into the trash.
async fn delete(trash: &Arc<Trash>, root: &Path, volume: &str, second: i64) -> PathBuf {
    let file = root.join(format!("{volume}_ns_c/rows"));
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, volume).unwrap();
    for _ in 0..2 {
        trash.perform(root.to_owned(), task(volume, "Trash", second)).await.unwrap();
    }
    assert!(!file.exists());
    file
}

#[tokio::test]
async fn data_comes_back_until_it_is_erased_and_every_step_can_be_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let (root, trash) =
        (directory.path().join("volumes"), Trash::new(directory.path(), Arc::new(Standalone)));
    let file = delete(&trash, &root, "pvc-1", 0).await;
    for _ in 0..2 {
        trash.perform(root.clone(), task("pvc-1", "Restore", 0)).await.unwrap();
    }
    trash.perform(root.clone(), task("pvc-1", "Erase", 0)).await.unwrap();
    assert!(file.exists(), "an erasure touches only the trash");

    delete(&trash, &root, "pvc-1", 0).await;
    trash.recover("pvc-1".to_owned(), file.parent().unwrap()).await.unwrap();
    assert!(file.exists(), "a Pod of a restored cluster needs it");

    delete(&trash, &root, "pvc-1", 0).await;
    trash.perform(root.clone(), task("pvc-1", "Erase", 0)).await.unwrap();
    assert!(trash.perform(root.clone(), task("pvc-1", "Restore", 0)).await.is_err());
    assert!(!file.parent().unwrap().exists() && Slot::list(&root).is_empty());
}

#[tokio::test]
async fn no_clock_and_no_restart_makes_a_young_volume_give_way() {
    let directory = tempfile::tempdir().unwrap();
    let roots = ["a", "b"].map(|name| directory.path().join(name));
    let before = Trash::new(directory.path(), Arc::new(Standalone));
    for (root, volume, second) in [(0, "pvc-1", 3), (1, "pvc-2", 1), (0, "pvc-3", 2)] {
        delete(&before, &roots[root], volume, second).await;
    }
    let trash = Trash::new(directory.path(), Arc::new(Standalone));
    assert_eq!(*trash.roots.lock(), BTreeSet::from(roots.clone()));
    let kept = || DiskTrash::list(&roots).iter().filter(|(slot, _)| slot.has_data()).count();
    let (start, future) = (Instant::now(), Timestamp::from_second(20 * 86_400).unwrap());
    let (mut sightings, announced) = (Sightings::new(), Mutex::new(Vec::new()));
    let announce = |task: &Task, why: Erasure| announced.lock().push((task.volume.clone(), why));
    let mut sweep = |hours: u64, need: Need, wanted: usize| {
        let now = (future, start + Duration::from_hours(hours));
        let disk = DiskTrash::new(DiskTrash::list(&roots), &mut sightings, now);
        disk.expire(&announce);
        disk.make_room(need, &|| kept() > wanted, &announce);
        (kept(), disk.erased().len())
    };
    assert_eq!(sweep(0, Need::Reserve, 0), (3, 0), "the wall clock proves no age");
    assert_eq!(sweep(0, Need::Eviction, 2), (2, 1));
    assert!(trash.perform(roots[1].clone(), task("pvc-2", "Restore", 0)).await.is_err());
    assert_eq!(sweep(24, Need::Reserve, 1), (1, 2));
    assert_eq!(sweep(7 * 24, Need::Reserve, 1), (1, 2), "nor an expiry");
    assert_eq!(sweep(8 * 24, Need::Reserve, 1), (0, 3), "it expires without a controller, and is reported");
    assert_eq!(sweep(16 * 24, Need::Reserve, 1), (0, 0));
    let expected = [("pvc-2", Erasure::Evicted), ("pvc-3", Erasure::Evicted), ("pvc-1", Erasure::Expired)];
    assert_eq!(*announced.lock(), expected.map(|(volume, why)| (volume.to_owned(), why)));
}

#[test]
fn scratch_space_goes_first_and_then_the_largest_namespace() {
    // Each volume is its namespace, size and age in hours. Upper case is scratch space.
    for (volumes, need, expected) in [
        (vec![('a', 95, 0)], Need::Reserve, vec![]),
        (vec![('a', 95, 0)], Need::Eviction, vec![0]),
        (vec![('a', 1, 100), ('B', 19, 1), ('B', 19, 0)], Need::Reserve, vec![1, 2, 0]),
        (vec![('a', 1, 100), ('b', 90, 0)], Need::Reserve, vec![]),
        (vec![('a', 1, 100), ('b', 90, 0)], Need::Eviction, vec![1, 0]),
        (vec![('a', 5, 100), ('b', 9, 30), ('b', 9, 50), ('b', 1, 0)], Need::Reserve, vec![2, 1, 0]),
    ] {
        let describe = |&(namespace, _, hours): &(char, u64, i64)| {
            let mut task = task("pvc-1", "Trash", 1_000_000 - hours * 3600);
            (task.claim, task.is_expendable) = (format!("{namespace}/c"), namespace.is_uppercase());
            task
        };
        let tasks: Vec<Task> = volumes.iter().map(describe).collect();
        let (mut left, mut order): (Vec<usize>, Vec<usize>) = ((0..tasks.len()).collect(), Vec::new());
        let kept = |index: &usize| {
            let (_, bytes, hours) = volumes[*index];
            Kept { task: &tasks[*index], bytes, age: Duration::from_hours(hours.unsigned_abs()) }
        };
        while let Some(next) = victims::next(&left.iter().map(kept).collect::<Vec<_>>(), need) {
            order.push(left.remove(next));
        }
        assert_eq!(order, expected, "{volumes:?} {need:?}");
    }
}

#[test]
fn the_trash_gives_way_before_images_and_pods() {
    let none = Amounts::default();
    let thresholds = thresholds(&none, &none, &Periods::default(), &none, false).unwrap();
    let reserve = Reserve { thresholds, image_gc_high: 85 };
    for (available, inodes, inodes_free, has_images, expected) in [
        (20, 100, 10, true, false),
        (19, 100, 50, true, true),
        (15, 100, 50, false, false),
        (14, 100, 50, false, true),
        (50, 100, 9, false, true),
        (50, 0, 0, true, false),
    ] {
        let disk = FileSystem { capacity: 100, free: available, available, inodes, inodes_free };
        assert_eq!(reserve.is_short(&disk, has_images), expected, "{disk:?}");
    }
    let large = |available| FileSystem {
        capacity: 1000 << 30,
        free: available,
        available,
        inodes: 0,
        inodes_free: 0,
    };
    assert_eq!(
        [154, 156].map(|gibibytes: u64| reserve.is_short(&large(gibibytes << 30), true)),
        [true, false]
    );
}
