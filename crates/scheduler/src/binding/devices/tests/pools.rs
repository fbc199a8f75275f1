//! Pools, and devices that are shared.

use serde_json::json;

use super::{NONE, World, exactly, gpu, pod};

#[test]
fn partitions_share_counters_and_claims_share_devices() {
    let part = |name: &str, memory: &str| {
        let counters = json!([{"counterSet": "card", "counters": {"memory": {"value": memory}}}]);
        json!({"name": name, "consumesCounters": counters})
    };
    let mut world = World::new(json!([]));
    let pool = json!({"name": "parts", "generation": 2, "resourceSliceCount": 2});
    let card = json!([{"name": "card", "counters": {"memory": {"value": "8Gi"}}}]);
    world.slice("counters", json!({"nodeName": "a", "pool": pool, "sharedCounters": card}));
    let devices = json!([part("whole", "8Gi"), part("half-0", "4Gi"), part("half-1", "4Gi")]);
    world.slice("parts", json!({"nodeName": "a", "pool": pool, "devices": devices}));
    for name in ["c", "d", "e"] {
        world.claim(name, json!({"requests": [exactly("r", json!({}))]}));
    }
    assert_eq!(world.given(&["c"], "a").expect("the whole"), ["r=whole"]);
    assert_eq!(world.given(&["c", "d"], "a").expect("two halves"), ["r=half-0", "r=half-1"]);
    world.take("c");
    assert_eq!(world.given(&["d"], "a"), Err(NONE.to_owned()));

    let mut shared = gpu("0", "t4", "16Gi");
    shared["allowMultipleAllocations"] = json!(true);
    let mut world = World::new(json!([shared]));
    for name in ["c", "d", "e"] {
        let capacity = json!({"requests": {"memory": "6Gi"}});
        world.claim(name, json!({"requests": [exactly("r", json!({"capacity": capacity}))]}));
    }
    world.take("c");
    assert_eq!(world.given(&["d"], "a").expect("a share"), ["r=0"]);
    assert_eq!(world.given(&["d", "e"], "a"), Err(NONE.to_owned()));
    let plan = world.plan(pod(&["d"]), "a").expect("a plan");
    let given = serde_json::to_value(&plan.claims[0].1).expect("encodes");
    assert_eq!(given["devices"]["results"][0]["consumedCapacity"], json!({"memory": "6Gi"}));
}

#[test]
fn who_wants_all_shared_devices_gets_those_with_enough_left() {
    let shared = |name: &str, memory: &str, is_shared: bool| {
        let mut device = gpu(name, "t4", memory);
        device["allowMultipleAllocations"] = json!(is_shared);
        device
    };
    let mut world =
        World::new(json!([shared("0", "8Gi", true), shared("1", "4Gi", true), shared("2", "9Gi", false)]));
    let asks = |mode: &str, memory: &str| json!({"requests": [exactly("r", json!({"allocationMode": mode, "capacity": {"requests": {"memory": memory}}}))]});
    world.claim("all", asks("All", "6Gi"));
    assert_eq!(world.given(&["all"], "a").expect("two"), ["r=0", "r=2"]);
    world.claim("part", asks("ExactCount", "3Gi"));
    world.take("part");
    assert_eq!(world.given(&["all"], "a").expect("one"), ["r=2"]);
    // A device that was given away as a whole is not shared afterwards.
    world.claim("whole", asks("ExactCount", "9Gi"));
    world.take("whole");
    world.slice("a", json!({"nodeName": "a", "devices": [shared("2", "9Gi", true)]}));
    world.claim("late", asks("ExactCount", "1Gi"));
    assert_eq!(world.given(&["late"], "a"), Err(NONE.to_owned()));
}

#[test]
fn a_pool_that_is_being_published_is_left_alone() {
    let mut world = World::new(json!([]));
    let pool =
        |generation, count| json!({"name": "p", "generation": generation, "resourceSliceCount": count});
    world.claim("c", json!({"requests": [exactly("r", json!({}))]}));
    world.slice("p-0", json!({"nodeName": "a", "pool": pool(1, 2), "devices": [gpu("0", "t4", "1Gi")]}));
    assert!(world.given(&["c"], "a").is_err(), "half of it is missing");
    world.claim("all", json!({"requests": [exactly("r", json!({"allocationMode": "All"}))]}));
    let unknown = "claim ns/all, request r: asks for all devices, but resource pool gpu.io/p is currently being updated";
    assert_eq!(world.given(&["all"], "a"), Err(unknown.to_owned()));
    world.slice("p-1", json!({"nodeName": "a", "pool": pool(1, 2), "devices": [gpu("1", "t4", "1Gi")]}));
    assert!(world.given(&["c"], "a").is_ok());
    world.slice("p-1", json!({"nodeName": "a", "pool": pool(1, 2), "devices": [gpu("0", "t4", "1Gi")]}));
    let trouble = world.given(&["c"], "a").expect_err("two devices have one name");
    assert_eq!(trouble, "invalid resource pools were encountered");
    world.slice("p-1", json!({"nodeName": "b", "pool": pool(1, 2), "devices": [gpu("0", "t4", "1Gi")]}));
    assert!(world.given(&["c"], "a").is_ok(), "they are on different nodes");
    world.slice("p-1", json!({"nodeName": "a", "pool": pool(2, 1), "devices": [gpu("9", "t4", "1Gi")]}));
    assert_eq!(world.given(&["c"], "a").expect("the newest"), ["r=9"]);
}
