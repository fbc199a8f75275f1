//! Interface counters of a network namespace.

/// A device and its counters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interface {
    /// Its name.
    pub name: String,
    /// Bytes, packets, errors and drops, received.
    pub received: [u64; 4],
    /// The same, sent.
    pub sent: [u64; 4],
}

/// The devices of a process, without the loopback device.
#[must_use]
pub fn of_process(pid: u32) -> Vec<Interface> {
    parse(&std::fs::read_to_string(format!("/proc/{pid}/net/dev")).unwrap_or_default())
}

/// The machine's own devices.
#[must_use]
pub fn of_machine() -> Vec<Interface> {
    parse(&std::fs::read_to_string("/proc/net/dev").unwrap_or_default())
}

fn parse(text: &str) -> Vec<Interface> {
    let lines = text.lines().filter_map(|line| line.split_once(':'));
    lines
        .filter(|(name, _)| name.trim() != "lo")
        .filter_map(|(name, rest)| {
            let numbers: Vec<u64> =
                rest.split_whitespace().filter_map(|number| number.parse().ok()).collect();
            let four = |from: usize| numbers.get(from..from + 4)?.try_into().ok();
            Some(Interface { name: name.trim().to_owned(), received: four(0)?, sent: four(8)? })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices() {
        let text = "Inter-| Receive\n face |bytes\n    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n  eth0: 10 2 3 4 0 0 0 0 20 4 5 6 0 0 0 0\nbroken: 1\n";
        let expected = Interface { name: "eth0".to_owned(), received: [10, 2, 3, 4], sent: [20, 4, 5, 6] };
        assert_eq!(parse(text), [expected]);
    }
}
