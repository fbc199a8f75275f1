//! Accept rules for the pod CIDR in iptables' FORWARD and INPUT chains, and upstream's hint chain.
//!
//! Docker and ufw set their policy to DROP, and an accept in our nftables table cannot
//! override a drop in another. For the same reason these rules do not weaken NetworkPolicy.

use std::io;
use std::time::Duration;

use ipnet::IpNet;

use crate::subprocess;

/// The built-in chains that jump to one of ours, which is named `CORTEN-` and their name.
const HOOKS: [&str; 2] = ["FORWARD", "INPUT"];
/// How soon the rules are back after a firewall reload.
const RESYNC: Duration = Duration::from_secs(10);
/// Calico, Cilium and iptables-wrappers use the back end whose mangle table has this chain.
const HINT: &str = "KUBE-IPTABLES-HINT";
const HINT_RESYNC: Duration = Duration::from_secs(60);
/// The programs of the back end that the host has chosen.
const DEFAULT_PROGRAMS: [&str; 2] = ["iptables", "ip6tables"];

/// Keeps the hint chain in place. Never returns.
pub(crate) async fn maintain_hint() {
    loop {
        for program in DEFAULT_PROGRAMS {
            // This fails if the chain exists, and on a host without iptables, which needs no hint.
            let _ = iptables(program, &format!("-t mangle -N {HINT}")).await;
        }
        tokio::time::sleep(HINT_RESYNC).await;
    }
}

/// Keeps the rules in place. Never returns.
pub async fn maintain(cluster_cidr: Vec<IpNet>) {
    let mut last_error = None;
    loop {
        let error = sync(&cluster_cidr).await.err().map(|error| error.to_string());
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!(error, "cannot accept pod traffic in iptables");
        }
        last_error = error;
        tokio::time::sleep(RESYNC).await;
    }
}

/// Brings the rules up to date in every iptables back end.
///
/// # Errors
/// The first failure of iptables. The other back ends are still updated.
pub async fn sync(cluster_cidr: &[IpNet]) -> io::Result<()> {
    let mut outcome = Ok(());
    for ipv6 in [false, true] {
        let cidrs: Vec<IpNet> =
            cluster_cidr.iter().filter(|cidr| cidr.addr().is_ipv6() == ipv6).map(IpNet::trunc).collect();
        if !cidrs.is_empty() {
            for program in back_ends(ipv6) {
                outcome = outcome.and(update(&program, &cidrs).await);
            }
        }
    }
    outcome
}

/// Removes the chains from every iptables back end.
///
/// # Errors
/// As [`sync`].
pub async fn remove() -> io::Result<()> {
    let mut outcome = Ok(());
    for program in [false, true].into_iter().flat_map(back_ends) {
        if iptables(&program, "-S CORTEN-FORWARD").await.is_ok() {
            outcome = outcome.and(update(&program, &[]).await);
        }
    }
    for program in DEFAULT_PROGRAMS {
        if iptables(program, &format!("-t mangle -S {HINT}")).await.is_ok() {
            outcome = outcome.and(iptables(program, &format!("-t mangle -X {HINT}")).await.map(drop));
        }
    }
    outcome
}

/// The installed iptables programs. The legacy back end counts only once its filter table exists,
/// because running it would create that table.
fn back_ends(ipv6: bool) -> Vec<String> {
    let family = if ipv6 { "ip6" } else { "ip" };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed = |name: &String| std::env::split_paths(&path).any(|folder| folder.join(name).exists());
    let default = [format!("{family}tables-nft"), format!("{family}tables")].into_iter().find(is_installed);
    let tables =
        std::fs::read_to_string(format!("/proc/thread-self/net/{family}_tables_names")).unwrap_or_default();
    let legacy = tables.lines().any(|table| table == "filter").then(|| format!("{family}tables-legacy"));
    default.into_iter().chain(legacy.filter(is_installed)).collect()
}

async fn update(program: &str, cidrs: &[IpNet]) -> io::Result<()> {
    let listing = iptables(program, "-S").await?;
    for command in HOOKS.map(|hook| plan(&listing, hook, cidrs)).concat() {
        tracing::info!(program, command, "updating iptables");
        iptables(program, &command).await?;
    }
    Ok(())
}

/// The commands that lead from the output of `iptables -S` to the wanted rules.
fn plan(listing: &str, hook: &str, cidrs: &[IpNet]) -> Vec<String> {
    let rules_of = |chain: &str| -> Vec<&str> {
        let prefix = format!("-A {chain} ");
        listing.lines().filter_map(|line| line.strip_prefix(&prefix)).collect()
    };
    let chain = format!("CORTEN-{hook}");
    let (present, jump, create) = (rules_of(hook), format!("-j {chain}"), format!("-N {chain}"));
    let unlink = present.iter().filter(|rule| **rule == jump).map(|_| format!("-D {hook} {jump}"));
    let exists = listing.lines().any(|line| line == create);
    if cidrs.is_empty() {
        return unlink.chain([format!("-F {chain}"), format!("-X {chain}")]).filter(|_| exists).collect();
    }
    let mut commands = if exists { Vec::new() } else { vec![create] };
    let wanted: Vec<String> = cidrs.iter().flat_map(|cidr| accept_rules(hook, cidr)).collect();
    if rules_of(&chain) != wanted {
        commands.push(format!("-F {chain}"));
        commands.extend(wanted.iter().map(|rule| format!("-A {chain} {rule}")));
    }
    // As late as possible, so that rules of the operator or of a policy engine still apply.
    let end = present.iter().position(|rule| is_catch_all(rule)).unwrap_or(present.len());
    if !present[..end].contains(&jump.as_str()) {
        commands.extend(unlink);
        commands.push(format!("-I {hook} {} {jump}", end + 1));
    }
    commands
}

/// Pods reach their own host only through a Service, such as cluster DNS or the API server.
fn accept_rules(hook: &str, cidr: &IpNet) -> Vec<String> {
    match hook {
        "INPUT" => vec![format!("-s {cidr} -m conntrack --ctstate DNAT -j ACCEPT")],
        _ => vec![format!("-s {cidr} -j ACCEPT"), format!("-d {cidr} -j ACCEPT")],
    }
}

/// Whether a rule drops all remaining packets, or is where ufw logs them as blocked.
fn is_catch_all(rule: &str) -> bool {
    let target = rule.strip_prefix("-j ").and_then(|rest| rest.split(' ').next()).unwrap_or_default();
    matches!(target, "DROP" | "REJECT") || (target.starts_with("ufw") && target.contains("-after-logging-"))
}

async fn iptables(program: &str, command: &str) -> io::Result<String> {
    subprocess::run(program, &Vec::from_iter(["-w", "5"].into_iter().chain(command.split(' '))), "").await
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHAIN: &str = "CORTEN-FORWARD";

    #[test]
    fn the_jump_follows_specific_rules_and_precedes_a_catch_all() {
        let cidrs = ["10.244.0.0/16".parse().expect("a CIDR")];
        let ours = format!(
            "-N {CHAIN}\n-A {CHAIN} -s 10.244.0.0/16 -j ACCEPT\n-A {CHAIN} -d 10.244.0.0/16 -j ACCEPT\n"
        );
        let cases: [(&[&str], &[&str]); 4] = [
            (&["-j DOCKER-USER", "-j CORTEN-FORWARD"], &[]),
            (&["-j DOCKER-USER", "-s 10.1.0.0/16 -j DROP"], &["-I FORWARD 3 -j CORTEN-FORWARD"]),
            (&["-j ufw-before-forward", "-j ufw-after-logging-forward"], &["-I FORWARD 2 -j CORTEN-FORWARD"]),
            (
                &["-j DROP", "-j CORTEN-FORWARD"],
                &["-D FORWARD -j CORTEN-FORWARD", "-I FORWARD 1 -j CORTEN-FORWARD"],
            ),
        ];
        for (forward, expected) in cases {
            let listing = format!("{ours}-A FORWARD {}", forward.join("\n-A FORWARD "));
            assert_eq!(plan(&listing, "FORWARD", &cidrs), expected, "{forward:?}");
        }
    }
}
