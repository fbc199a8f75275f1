//! Controllers of object lifetime: garbage collection, Namespace deletion, quota and migration.

pub mod garbage_collector;
pub mod namespace;
pub mod pod_gc;
pub mod pod_group_protection;
pub mod resource_quota;
pub mod storage_migration;
