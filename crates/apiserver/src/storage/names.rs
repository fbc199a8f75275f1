//! Generated names.

use daemon::{Clock as _, SystemClock};
use jiff::Timestamp;

/// Five letters and digits, without vowels.
#[must_use]
pub fn random_suffix() -> String {
    api::text::name_part(&rand::random::<[u8; 5]>())
}

/// A random UUID. `Uuid::new_v4` would make a system call for each.
pub(crate) fn random_uid() -> String {
    uid_from(rand::random(), SystemClock.now())
}

/// The thread's generator repeats itself after a virtual machine returns to a snapshot of its memory.
/// The time keeps a new claim or Pod from getting an earlier one's UID, and with it that one's directory.
fn uid_from(random: i128, now: Timestamp) -> String {
    uuid::Builder::from_random_bytes((random ^ now.as_nanosecond()).to_be_bytes()).into_uuid().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_random_bits_give_another_uid_at_another_time() {
        let uid = |nanosecond| uid_from(0x10, Timestamp::from_nanosecond(nanosecond).unwrap());
        assert_eq!(uid(1), "00000000-0000-4000-8000-000000000011");
        assert_eq!(uid(2), "00000000-0000-4000-8000-000000000012");
    }
}
