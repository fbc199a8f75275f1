//! The files that every container gets from its pod: `/etc/hosts`,
//! `/etc/resolv.conf`, `/etc/hostname`. Their text is pure.

use std::net::IpAddr;

use api::types::core::v1::Pod;

use crate::pod;

/// How names are resolved on this node.
#[derive(Clone, Debug, Default)]
pub struct Dns {
    /// The cluster's name servers.
    pub servers: Vec<String>,
    /// The cluster's domain.
    pub domain: String,
    /// The node's own `resolv.conf`.
    pub host: String,
}

/// The longest host name that the kernel takes.
const LONGEST_NAME: usize = 64;

/// The host name that the kernel has for a pod: its own, or with its domain, if the pod
/// wants that.
///
/// # Errors
/// When the name with its domain is too long.
pub fn hostname(pod: &Pod, domain: &str) -> Result<String, String> {
    let name = pod::hostname(pod);
    let (Some(true), Some(domain)) = (pod::spec(pod).set_hostname_as_fqdn, pod::domain(pod, domain)) else {
        return Ok(name);
    };
    let full = format!("{name}.{domain}");
    if full.len() > LONGEST_NAME {
        return Err(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {full} is too long \
             ({LONGEST_NAME} characters is the max, {} characters requested)",
            full.len()
        ));
    }
    Ok(full)
}

/// A pod's `/etc/hosts`.
#[must_use]
pub fn hosts(pod: &Pod, addresses: &[IpAddr], domain: &str, host: &str) -> String {
    let spec = pod::spec(pod);
    let mut text = String::from("# Kubernetes-managed hosts file");
    if pod::uses_host_network(pod) {
        text.push_str(" (host network).\n");
        text.push_str(host);
    } else {
        text.push_str(
            ".\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\nfe00::0\tip6-localnet\n\
             fe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n",
        );
        let name = pod::hostname(pod);
        for address in addresses {
            match pod::domain(pod, domain) {
                Some(domain) => text.push_str(&format!("{address}\t{name}.{domain}\t{name}\n")),
                None => text.push_str(&format!("{address}\t{name}\n")),
            }
        }
    }
    let aliases = spec.host_aliases.as_deref().unwrap_or_default();
    if !aliases.is_empty() {
        text.push_str("\n# Entries added by HostAliases.\n");
        for alias in aliases {
            text.push_str(&format!(
                "{}\t{}\n",
                alias.ip,
                alias.hostnames.iter().flatten().cloned().collect::<Vec<_>>().join("\t")
            ));
        }
    }
    text
}

/// The most name servers that a resolver asks.
const MOST_SERVERS: usize = 3;
/// The most domains that it searches.
const MOST_SEARCHES: usize = 32;
/// The most characters of them together.
const LONGEST_SEARCHES: usize = 2048;
/// The longest domain.
const LONGEST_DOMAIN: usize = 253;

/// How a pod resolves names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolver {
    /// Its `/etc/resolv.conf`.
    pub text: String,
    /// What is not as the pod wants it: events' reasons and messages.
    pub remarks: Vec<(&'static str, String)>,
}

/// How a pod resolves names, by its policy and its own wishes.
#[must_use]
pub fn resolver(pod: &Pod, dns: &Dns) -> Resolver {
    let spec = pod::spec(pod);
    let policy = spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
    let (mut servers, mut searches, mut options) = parse(&dns.host);
    let mut remarks = Vec::new();
    let is_cluster = match policy {
        "ClusterFirst" => !pod::uses_host_network(pod),
        "ClusterFirstWithHostNet" => true,
        _ => false,
    };
    if policy == "None" {
        (servers, searches, options) = Default::default();
    } else if is_cluster && !dns.servers.is_empty() {
        let namespace = pod::id(pod).namespace;
        servers.clone_from(&dns.servers);
        if !dns.domain.is_empty() {
            let domain = &dns.domain;
            let own = vec![format!("{namespace}.svc.{domain}"), format!("svc.{domain}"), domain.clone()];
            searches = [own, searches].concat();
        }
        options = vec!["ndots:5".to_owned()];
    } else if is_cluster {
        let message = format!(
            "pod: {:?}. kubelet does not have ClusterDNS IP configured and cannot create Pod using \
             \"ClusterFirst\" policy. Falling back to \"Default\" policy.",
            pod::id(pod).full_name()
        );
        remarks.push(("MissingClusterDNS", message));
    }
    if let Some(config) = &spec.dns_config {
        servers.extend(config.nameservers.iter().flatten().cloned());
        searches.extend(config.searches.iter().flatten().cloned());
        for option in config.options.iter().flatten() {
            let Some(name) = &option.name else { continue };
            let value = option.value.as_ref().filter(|value| !value.is_empty());
            let text = value.map_or_else(|| name.clone(), |value| format!("{name}:{value}"));
            set_option(&mut options, text);
        }
    }
    let (mut servers, searches) = (deduplicated(servers), deduplicated(searches));
    if servers.len() > MOST_SERVERS {
        servers.truncate(MOST_SERVERS);
        let message = format!(
            "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {}",
            servers.join(" ")
        );
        remarks.push(("DNSConfigForming", message));
    }
    let fitting = fitting(&searches);
    if fitting != searches {
        let message = format!(
            "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {}",
            fitting.join(" ")
        );
        remarks.push(("DNSConfigForming", message));
    }
    Resolver { text: render(&servers, &fitting, &options), remarks }
}

/// As many of the domains as a resolver takes.
fn fitting(searches: &[String]) -> Vec<String> {
    let mut length = 0;
    let fits = |domain: &&String| {
        length += domain.len() + 1;
        length <= LONGEST_SEARCHES + 1
    };
    let first = searches.iter().take(MOST_SEARCHES);
    first.filter(|domain| domain.len() <= LONGEST_DOMAIN).take_while(fits).cloned().collect()
}

/// The later word about an option counts.
fn set_option(options: &mut Vec<String>, text: String) {
    let name = |option: &str| option.split(':').next().map(str::to_owned);
    options.retain(|old| name(old) != name(&text));
    options.push(text);
}

fn parse(text: &str) -> (Vec<String>, Vec<String>, Vec<String>) {
    let (mut servers, mut searches, mut options) = (Vec::new(), Vec::new(), Vec::new());
    for line in text.lines() {
        let mut words = line.split_whitespace();
        match words.next() {
            Some("nameserver") => servers.extend(words.next().map(str::to_owned)),
            // The same domain, with or without a dot at its end, is one.
            Some("search") => {
                let domains = words.filter(|word| *word != ".");
                searches = domains.map(|word| word.strip_suffix('.').unwrap_or(word).to_owned()).collect();
            }
            Some("options") => words.for_each(|word| set_option(&mut options, word.to_owned())),
            _ => {}
        }
    }
    (servers, searches, options)
}

fn deduplicated(list: Vec<String>) -> Vec<String> {
    let mut seen = std::collections::HashSet::new();
    list.into_iter().filter(|entry| seen.insert(entry.clone())).collect()
}

fn render(servers: &[String], searches: &[String], options: &[String]) -> String {
    let mut text = String::new();
    if !searches.is_empty() {
        text.push_str(&format!("search {}\n", searches.join(" ")));
    }
    for server in servers {
        text.push_str(&format!("nameserver {server}\n"));
    }
    if !options.is_empty() {
        text.push_str(&format!("options {}\n", options.join(" ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(spec: serde_json::Value) -> Pod {
        serde_json::from_value(
            serde_json::json!({"metadata": {"name": "web-0", "namespace": "shop"}, "spec": spec}),
        )
        .expect("a pod")
    }

    #[test]
    fn resolvers() {
        let dns = Dns {
            servers: vec!["10.96.0.10".to_owned()],
            domain: "cluster.local".to_owned(),
            host: "nameserver 1.1.1.1\nsearch corp\noptions edns0\n".to_owned(),
        };
        let cluster = "search shop.svc.cluster.local svc.cluster.local cluster.local corp\nnameserver 10.96.0.10\noptions ndots:5\n";
        let host = "search corp\nnameserver 1.1.1.1\noptions edns0\n";
        let cases = [
            (serde_json::json!({"containers": []}), cluster),
            (serde_json::json!({"containers": [], "hostNetwork": true}), host),
            (
                serde_json::json!({"containers": [], "hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"}),
                cluster,
            ),
            (serde_json::json!({"containers": [], "dnsPolicy": "Default"}), host),
            (
                serde_json::json!({"containers": [], "dnsPolicy": "None", "dnsConfig": {
                    "nameservers": ["9.9.9.9"], "searches": ["a"], "options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}]}}),
                "search a\nnameserver 9.9.9.9\noptions ndots:2 edns0\n",
            ),
        ];
        for (spec, expected) in cases {
            let resolver = resolver(&pod(spec.clone()), &dns);
            assert_eq!(resolver, Resolver { text: expected.to_owned(), remarks: Vec::new() }, "{spec}");
        }
        let spec = || pod(serde_json::json!({"containers": []}));
        let without = resolver(&spec(), &Dns { servers: Vec::new(), ..dns.clone() });
        assert_eq!((without.text.as_str(), without.remarks[0].0), (host, "MissingClusterDNS"));
        let no_domain = resolver(&spec(), &Dns { domain: String::new(), ..dns.clone() });
        assert_eq!(no_domain.text, "search corp\nnameserver 10.96.0.10\noptions ndots:5\n");
        let mut many = spec();
        let domains: Vec<String> = (0..33).map(|number| format!("d{number}")).collect();
        many.spec.as_mut().expect("a specification").dns_config = serde_json::from_value(
            serde_json::json!({"nameservers": ["1.1.1.1", "2.2.2.2", "3.3.3.3"], "searches": domains}),
        )
        .expect("a configuration");
        let cut = resolver(&many, &dns);
        assert!(
            cut.text.contains(" d27\nnameserver 10.96.0.10\nnameserver 1.1.1.1\nnameserver 2.2.2.2\noptions"),
            "{cut:?}"
        );
        assert!(cut.remarks[0].1.ends_with("line is: 10.96.0.10 1.1.1.1 2.2.2.2"), "{cut:?}");
        assert!(cut.remarks[1].1.ends_with(" d27"), "{cut:?}");
    }

    #[test]
    fn as_many_domains_as_fit() {
        let of = |lengths: &[usize]| -> Vec<usize> {
            let all: Vec<String> = lengths.iter().map(|length| "a".repeat(*length)).collect();
            fitting(&all).iter().map(String::len).collect()
        };
        // With the spaces between them, 2048 characters.
        let full: Vec<usize> = [128].into_iter().chain([127; 15]).collect();
        let more: Vec<usize> = full.iter().copied().chain([1]).collect();
        assert_eq!(of(&full), full);
        assert_eq!(of(&more), full);
        assert_eq!(of(&[3, 254, 4]), [3, 4]);
        assert_eq!(of(&[1; 33]), [1; 32]);
    }

    #[test]
    fn the_nodes_resolvers_are_read() {
        let texts = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let cases: [(&str, &[&str], &[&str], &[&str]); 7] = [
            ("# comment\n", &[], &[], &[]),
            ("\tnameserver \t 1.2.3.4 # why\nnameserver 5.6.7.8", &["1.2.3.4", "5.6.7.8"], &[], &[]),
            ("search .", &[], &[], &[]),
            ("search foo. . bar", &[], &["foo", "bar"], &[]),
            ("search foo\nsearch bar", &[], &["bar"], &[]),
            ("options ndots:1 ndots:5 attempts:2", &[], &[], &["ndots:5", "attempts:2"]),
            ("options ndots:1 edns0\noptions ndots:5", &[], &[], &["edns0", "ndots:5"]),
        ];
        for (text, servers, searches, options) in cases {
            assert_eq!(parse(text), (texts(servers), texts(searches), texts(options)), "{text}");
        }
    }

    #[test]
    fn host_names() {
        let of = |spec: serde_json::Value| hostname(&pod(spec), "cluster.local");
        let full = "web-0.db.shop.svc.cluster.local".to_owned();
        assert_eq!(of(serde_json::json!({"containers": [], "subdomain": "db"})), Ok("web-0".to_owned()));
        assert_eq!(
            of(serde_json::json!({"containers": [], "subdomain": "db", "setHostnameAsFQDN": true})),
            Ok(full)
        );
        assert_eq!(
            of(serde_json::json!({"containers": [], "setHostnameAsFQDN": true})),
            Ok("web-0".to_owned())
        );
        let long = "d".repeat(40);
        assert!(
            of(serde_json::json!({"containers": [], "subdomain": long, "setHostnameAsFQDN": true})).is_err()
        );
    }

    #[test]
    fn host_files() {
        let address: IpAddr = "10.1.0.2".parse().expect("an address");
        let text = hosts(
            &pod(serde_json::json!({"containers": [], "subdomain": "db",
            "hostAliases": [{"ip": "1.2.3.4", "hostnames": ["a", "b"]}]})),
            &[address],
            "cluster.local",
            "",
        );
        assert!(text.contains("10.1.0.2\tweb-0.db.shop.svc.cluster.local\tweb-0\n"), "{text}");
        assert!(text.ends_with("1.2.3.4\ta\tb\n"));
        let text = hosts(
            &pod(serde_json::json!({"containers": [], "hostNetwork": true})),
            &[],
            "c",
            "127.0.0.1 node\n",
        );
        assert!(text.contains("127.0.0.1 node"));
    }
}
