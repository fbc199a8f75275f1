//! Finds the objects whose rules nft rejects, so that they do not block all other updates.

use std::collections::BTreeMap;

use api::ObjectKey;

use crate::nftables::command::{KernelError, Nft};
use crate::nftables::ruleset::Rules;

/// Bisects for the objects with rejected rules. Returns none if nft rejects even an empty table.
pub(crate) async fn find_rejected(
    nft: &Nft,
    objects: &BTreeMap<ObjectKey, Rules>,
) -> Result<Vec<ObjectKey>, KernelError> {
    let mut rejected = Vec::new();
    if objects.is_empty() || !nft.accepts(&Rules::default()).await? {
        return Ok(rejected);
    }
    let objects: Vec<_> = objects.iter().collect();
    let mut suspects = vec![objects.as_slice()];
    while let Some(group) = suspects.pop() {
        let mut together = Rules::default();
        for (_, rules) in group {
            together.extend(Rules::clone(rules));
        }
        if nft.accepts(&together).await? {
            continue;
        }
        match group {
            [(key, _)] => rejected.push(ObjectKey::clone(key)),
            _ => suspects.extend(group.chunks(group.len().div_ceil(2))),
        }
    }
    Ok(rejected)
}

/// The fallback for rejected rules: none for a Service. NetworkPolicy fails closed:
/// pods whose chain is rejected are isolated, and the others keep their rules.
pub(crate) async fn substitute(nft: &Nft, rejected: &Rules) -> Result<Rules, KernelError> {
    let mut kept = Rules::default();
    for (slot, verdict) in &rejected.elements {
        // Services use goto. Chains that are jumped to refer to no other generated chain.
        let chain = verdict.strip_prefix("jump ").and_then(|name| rejected.chains.get_key_value(name));
        let Some((name, lines)) = chain else { continue };
        if kept.chains.contains_key(name) {
            kept.elements.insert(slot.clone(), verdict.clone());
            continue;
        }
        let words = lines.iter().flat_map(|line| line.split(' '));
        let sets = words.filter_map(|word| rejected.sets.get_key_value(word.strip_prefix('@')?));
        let alone = Rules {
            chains: [(name.clone(), lines.clone())].into(),
            sets: sets.map(|(name, declaration)| (name.clone(), declaration.clone())).collect(),
            ..Rules::default()
        };
        if nft.accepts(&alone).await? {
            kept.extend(alone);
            kept.elements.insert(slot.clone(), verdict.clone());
        } else if slot.0.starts_with("ingress") || slot.0.starts_with("egress") {
            kept.elements.insert(slot.clone(), "drop".to_owned());
        }
    }
    Ok(kept)
}
