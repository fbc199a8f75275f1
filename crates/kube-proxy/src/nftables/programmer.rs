//! Keeps the kernel's table equal to the desired rules, by sending only differences.

use std::collections::{BTreeMap, HashMap};

use api::ObjectKey;

use super::command::{KernelError, Nft};
use super::desired::DesiredRules;
use super::quarantine;
use super::ruleset::{Rules, difference, rebuild};

/// Programs the rules of all objects. Keys without a namespace hold node-wide rules, such as
/// NetworkPolicy's.
#[derive(Debug)]
pub struct Programmer {
    nft: Nft,
    desired: DesiredRules,
    /// Whether the kernel is known to hold `desired`.
    is_synced: bool,
    /// Rules that nft rejected and their substitutes, kept until the object changes.
    quarantined: HashMap<ObjectKey, (Rules, Rules)>,
}

impl Programmer {
    /// A programmer whose first update reads the table.
    #[must_use]
    pub fn new(nft: Nft) -> Self {
        Self { nft, desired: DesiredRules::default(), is_synced: false, quarantined: HashMap::new() }
    }

    /// Replaces the rules of the changed objects, and returns the script that was sent. An object
    /// whose rules nft rejects is logged and left out.
    ///
    /// # Errors
    /// nft fails; the next call then compares the whole table.
    pub async fn update(&mut self, changed: BTreeMap<ObjectKey, Rules>) -> Result<String, KernelError> {
        let error = match self.apply(changed).await {
            Err(error @ KernelError::Refused(_)) => error,
            outcome => return outcome,
        };
        let mut retried = BTreeMap::new();
        for key in quarantine::find_rejected(&self.nft, self.desired.objects()).await? {
            tracing::error!(namespace = %key.namespace, name = %key.name, %error, "skipping rules that nft rejects");
            let rejected = self.desired.objects()[&key].clone();
            let substitute = quarantine::substitute(&self.nft, &rejected).await?;
            self.quarantined.insert(key.clone(), (rejected.clone(), substitute));
            retried.insert(key, rejected);
        }
        self.apply(retried).await
    }

    /// Reads the table and replaces it if it differs. Returns the script that was sent.
    ///
    /// # Errors
    /// The table cannot be read or replaced.
    pub async fn verify(&mut self) -> Result<Option<String>, KernelError> {
        self.is_synced = false;
        let script = match self.nft.list().await?.map(|listing| listing.is(&self.all())) {
            Some(true) => None,
            Some(false) => Some(self.send(rebuild(&self.all())).await?),
            None => {
                // NetworkPolicy must not wait for thousands of Services.
                let urgent = self.desired.merged(|key| key.namespace.is_empty());
                let first = self.send(rebuild(&urgent)).await?;
                Some(first + &self.send(difference(&urgent, &self.all())).await?)
            }
        };
        self.is_synced = true;
        Ok(script)
    }

    /// The rules of all objects.
    #[must_use]
    pub fn all(&self) -> Rules {
        self.desired.merged(|_| true)
    }

    /// The objects that have rules.
    pub fn services(&self) -> impl Iterator<Item = &ObjectKey> {
        self.desired.objects().keys()
    }

    /// Makes the next update compare the whole table.
    pub(crate) const fn invalidate(&mut self) {
        self.is_synced = false;
    }

    pub(crate) const fn nft(&self) -> &Nft {
        &self.nft
    }

    async fn apply(&mut self, mut changed: BTreeMap<ObjectKey, Rules>) -> Result<String, KernelError> {
        for (key, rules) in &mut changed {
            match self.quarantined.get(key) {
                Some((rejected, substitute)) if rejected == rules => rules.clone_from(substitute),
                _ => drop(self.quarantined.remove(key)),
            }
        }
        let change = Some(self.desired.replace(changed)).filter(|_| self.is_synced);
        if let Some((old, new)) = change {
            match self.send(difference(&old, &new)).await {
                Ok(script) => return Ok(script),
                Err(error) => tracing::warn!(%error, "incremental update failed; comparing the whole table"),
            }
        }
        self.verify().await.map(Option::unwrap_or_default)
    }

    async fn send(&self, script: String) -> Result<String, KernelError> {
        if !script.is_empty() {
            self.nft.send(&script).await?;
        }
        Ok(script)
    }
}
