//! The result of a rule for one object.

use jiff::Timestamp;
use serde::Serialize;

use crate::command::{Effect, Impact, Script};
use crate::evidence::Evidence;
use crate::object_ref::ObjectRef;
use crate::reason::Reason;

/// The state of an object, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Health {
    /// It is in the requested state.
    #[default]
    Healthy,
    /// It is starting, rolling out or terminating, within the usual time.
    Progressing,
    /// The cause was not found, or the evidence could not be read.
    Unknown,
    /// It has a fault.
    Failing,
}

impl Health {
    /// Whether an operator should look at it.
    pub fn is_problem(self) -> bool {
        self >= Self::Unknown
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Finding {
    /// The object's own health. It also inherits the worst health of its links.
    pub(crate) health: Health,
    pub(crate) reason: Reason,
    /// Follows the object's name. Equal for replicas with the same fault, so that they are merged.
    pub(crate) says: String,
    pub(crate) details: Vec<String>,
    pub(crate) evidence: Evidence,
    pub(crate) remedy: Option<String>,
    /// The impacts of the remedy. Each script has its own.
    pub(crate) impacts: Vec<Impact>,
    pub(crate) scripts: Vec<(Effect, Script)>,
    pub(crate) links: Vec<Link>,
    pub(crate) suspects: Vec<Suspect>,
    /// The workload of a Pod.
    pub(crate) workload: Option<ObjectRef>,
}

/// A possible cause in another object.
#[derive(Clone, Debug)]
pub(crate) enum Link {
    /// An object to be diagnosed by its own rule.
    Object(ObjectRef),
    /// An object that is at fault in this context only, or does not exist.
    Found(ObjectRef, Box<Finding>),
}

/// An object whose history may hold the change that caused a fault.
#[derive(Clone, Debug)]
pub(crate) struct Suspect {
    pub(crate) object: ObjectRef,
    /// Substrings of the relevant field paths.
    pub(crate) fields: &'static [&'static str],
    /// Later changes cannot be the cause.
    pub(crate) before: Option<Timestamp>,
    /// Whether to suggest undoing the change.
    pub(crate) offers_undo: bool,
}

impl Finding {
    pub(crate) fn healthy(says: impl Into<String>) -> Self {
        Self { says: says.into(), ..Self::default() }
    }

    /// A state that is no problem, but is shown in the tree of a named object.
    pub(crate) fn notice(reason: Reason, says: impl Into<String>) -> Self {
        Self { reason, ..Self::healthy(says) }
    }

    pub(crate) fn progressing(says: impl Into<String>) -> Self {
        Self { health: Health::Progressing, ..Self::healthy(says) }
    }

    pub(crate) fn failing(reason: Reason, says: impl Into<String>) -> Self {
        Self { health: Health::Failing, reason, ..Self::healthy(says) }
    }

    pub(crate) fn unknown(reason: Reason, says: impl Into<String>) -> Self {
        Self { health: Health::Unknown, ..Self::failing(reason, says) }
    }

    /// Marks a state that is normal for a while as progressing until it is overdue.
    pub(crate) fn once_overdue(mut self, is_overdue: bool) -> Self {
        if !is_overdue {
            self.health = self.health.min(Health::Progressing);
        }
        self
    }

    pub(crate) fn details(mut self, texts: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        for detail in texts {
            self.details.extend(detail.as_ref().lines().map(str::to_owned));
        }
        self
    }

    pub(crate) fn remedy(mut self, advice: impl Into<String>) -> Self {
        self.remedy = Some(advice.into());
        self.evidence.is_unexplained = false;
        self
    }

    /// The remedy for a program whose errors point to nothing in the cluster.
    pub(crate) fn unexplained(self) -> Self {
        self.remedy("correct what the program reports in its log")
            .record(|evidence| evidence.is_unexplained = true)
    }

    pub(crate) fn with_impacts(mut self, impacts: impl IntoIterator<Item = Impact>) -> Self {
        self.impacts.extend(impacts);
        self
    }

    pub(crate) fn record(mut self, change: impl FnOnce(&mut Evidence)) -> Self {
        change(&mut self.evidence);
        self
    }

    pub(crate) fn in_container(self, name: &str) -> Self {
        self.record(|evidence| evidence.containers.push(name.to_owned()))
    }

    /// Records the message of the status, Event or failed request.
    pub(crate) fn with_message(self, message: &str) -> Self {
        self.record(|evidence| evidence.message = message.to_owned())
    }

    /// Quotes lines of the container's log.
    pub(crate) fn quoting(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        for line in lines {
            self = self.details([format!("log: {line}")]);
            self.evidence.log.push(line);
        }
        self
    }

    pub(crate) fn choice(self, script: impl Into<Option<Script>>) -> Self {
        self.script(Effect::Choice, script.into())
    }

    pub(crate) fn inspect(self, script: Script) -> Self {
        self.script(Effect::Inspect, Some(script))
    }

    pub(crate) fn script(mut self, effect: Effect, script: Option<Script>) -> Self {
        let script = script.filter(|script| script.is_safe && self.reason != Reason::InvalidName);
        self.scripts.extend(
            script.map(|script| (if script.is_destructive() { Effect::Choice } else { effect }, script)),
        );
        self
    }

    pub(crate) fn because(mut self, links: impl IntoIterator<Item = Link>) -> Self {
        self.links.extend(links);
        self
    }

    /// Adds faults of `object` that do not explain this finding, so that both are root causes.
    pub(crate) fn with_further(self, object: &ObjectRef, mut faults: Vec<Link>) -> Self {
        faults.retain(|fault| !self.leads_to(fault));
        // A failure without another explanation is put down to them.
        let is_explained =
            self.evidence.is_unexplained || faults.iter().any(|fault| self.logs_path_of(fault));
        if faults.is_empty() || !self.health.is_problem() || is_explained {
            return self.because(faults);
        }
        let summary = Self { workload: self.workload.clone(), ..Self::progressing("has several faults") };
        summary.because([self.about(object.clone())]).because(faults)
    }

    /// Whether the quoted log names a path that a fault is about.
    fn logs_path_of(&self, fault: &Link) -> bool {
        let Link::Found(_, fault) = fault else { return false };
        let words =
            fault.evidence.log.iter().flat_map(|line| line.split(' ')).chain(fault.evidence.path.as_deref());
        words
            .filter(|word| word.len() > 1 && word.starts_with('/'))
            .any(|path| self.evidence.log.iter().any(|line| line.contains(path)))
    }

    fn leads_to(&self, fault: &Link) -> bool {
        self.links.iter().any(|link| match (link, fault) {
            (Link::Found(own, cause), Link::Found(object, wanted)) => {
                (own == object && cause.says == wanted.says) || cause.leads_to(fault)
            }
            _ => false,
        })
    }

    pub(crate) fn suspect(mut self, object: ObjectRef, fields: &'static [&'static str]) -> Self {
        self.suspects.push(Suspect { object, fields, before: None, offers_undo: true });
        self
    }

    /// Says that only `source` speaks for a grant. Undoing a change could be one too.
    pub(crate) fn unproven(mut self, source: &str) -> Self {
        self.suspects.iter_mut().for_each(|suspect| suspect.offers_undo = false);
        self.details([format!("the only evidence is {source}, which the workload's owner can write")])
    }

    /// Removes the grants from a finding that rests on `source`, a text that tenants can write, and
    /// from its causes. `check` takes their place.
    pub(crate) fn without_grants(mut self, source: &str, check: Option<&Script>) -> Self {
        self.links = self.links.into_iter().map(|link| link.without_grants(source, check)).collect();
        if !self.scripts.iter().any(|(_, script)| script.is_grant) {
            return self;
        }
        self.scripts.retain(|(_, script)| !script.is_grant);
        self.unproven(source).script(Effect::Inspect, check.cloned())
    }

    pub(crate) fn about(self, object: ObjectRef) -> Link {
        Link::Found(object, Box::new(self))
    }
}

impl Link {
    /// As [`Finding::without_grants`]. An object's own rule does not depend on the text that led to it.
    pub(crate) fn without_grants(self, source: &str, check: Option<&Script>) -> Self {
        self.map(|finding| finding.without_grants(source, check))
    }

    /// Changes the finding, if the link has one.
    pub(crate) fn map(self, change: impl FnOnce(Finding) -> Finding) -> Self {
        match self {
            Self::Found(object, finding) => change(*finding).about(object),
            link @ Self::Object(_) => link,
        }
    }

    pub(crate) fn to<K: api::Resource>(namespace: &str, name: &str) -> Self {
        Self::Object(ObjectRef::new::<K>(namespace, name))
    }
}
