//! The trash on a temporary directory.

use serde_json::Value;

use super::*;
use crate::cluster::standalone::Standalone;
use crate::host::disk::FileSystem;
use crate::host::thresholds::{Amounts, Periods, thresholds};

fn task(volume: &str, operation: &str, second: i64) -> Task {
    let time = |second: i64| Value::from(Timestamp::from_second(second).unwrap().to_string());
    let task = json!({"version": 1, "operation": operation, "volume": volume, "directory": format!("{volume}_ns_c"),
        "claim": "ns/c", "deletedAt": time(second), "expiresAt": time(second + 100)});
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
async fn the_oldest_of_a_disk_give_way_also_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let roots = ["a", "b"].map(|name| directory.path().join(name));
    let before = Trash::new(directory.path(), Arc::new(Standalone));
    for (root, volume, second) in [(0, "pvc-1", 3), (1, "pvc-2", 1), (0, "pvc-3", 2)] {
        delete(&before, &roots[root], volume, second).await;
    }
    let trash = Trash::new(directory.path(), Arc::new(Standalone));
    assert_eq!(*trash.roots.lock(), BTreeSet::from(roots.clone()));
    let kept = || roots.iter().flat_map(|root| Slot::list(root)).filter(|(slot, _)| slot.has_data()).count();
    trash.scan(0, &roots, Timestamp::UNIX_EPOCH, &|| kept() > 1);
    assert_eq!(trash.erased.borrow()[&0], ["pvc-2@1970-01-01T00:00:01Z", "pvc-3@1970-01-01T00:00:02Z"]);
    assert!(trash.perform(roots[1].clone(), task("pvc-2", "Restore", 0)).await.is_err());
    let future = Timestamp::from_second(20 * 86_400).unwrap();
    trash.scan(0, &roots, future, &|| false);
    assert_eq!(kept(), 1, "a jump of the clock erases nothing");
    for since in trash.expired.lock().values_mut().flat_map(|seen| seen.values_mut()) {
        *since -= super::EXPIRY_GRACE;
    }
    trash.scan(0, &roots, future, &|| false);
    assert_eq!(kept(), 0, "it expires without a controller");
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
