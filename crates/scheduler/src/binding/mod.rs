//! The binding cycle: volume binding, device allocation and the Binding itself.

pub mod devices;
pub mod volumes;
pub(crate) mod writes;
