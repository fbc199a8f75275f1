//! Whether the store can do without this host's member while it restarts.

use anyhow::ensure;

/// Judges by the number of voters, this one included, and the names of those that are down. Returns a
/// warning if all are healthy but too few to keep a quorum.
pub(super) fn check(voters: usize, down: &[&str]) -> anyhow::Result<Option<&'static str>> {
    if voters <= 1 || voters.saturating_sub(down.len() + 1) > voters / 2 {
        return Ok(None);
    }
    ensure!(
        down.is_empty(),
        "without this host the store would lose quorum: {} is unreachable. Start it, or if it is lost: kubeadm \
         members remove NAME",
        down.join(", ")
    );
    Ok(Some(
        "\t[WARNING Quorum]: with two control planes, the API is unavailable on both while this one restarts. Pods \
         keep running. A third control plane avoids this",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_that_is_down_prevents_an_upgrade() {
        for (voters, down, warns) in [
            (1, vec![], Some(false)),
            (2, vec![], Some(true)),
            (2, vec!["cp2"], None),
            (3, vec![], Some(false)),
            (3, vec!["cp2"], None),
            (5, vec!["cp2"], Some(false)),
        ] {
            assert_eq!(
                check(voters, &down).ok().map(|warning| warning.is_some()),
                warns,
                "{voters} {down:?}"
            );
        }
    }
}
