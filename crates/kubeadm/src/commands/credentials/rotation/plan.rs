//! Whose turn it is in a phase, from the hosts' answers.

use super::protocol::{Announcement, Phase, Progress, Turn};

/// A Node or a store member that takes part.
pub(super) struct Participant {
    pub(super) name: String,
    pub(super) is_control_plane: bool,
    /// Whether its store member is reachable; true for a worker.
    pub(super) is_healthy: bool,
    pub(super) progress: Option<Progress>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next<'a> {
    /// All hosts have finished the phase.
    Done,
    Wait,
    /// This control plane may start; with its public key.
    ControlPlane(&'a str, &'a str),
    Others,
}

impl Participant {
    pub(super) fn has_finished(&self, phase: Phase) -> bool {
        self.progress.as_ref().is_some_and(|progress| progress.done >= Some(phase))
    }

    /// Its name, and why a rotation may be waiting for it.
    pub(super) fn describe(&self) -> String {
        let reason = match &self.progress {
            _ if !self.is_healthy => "its store member is not healthy",
            None => {
                "no answer; it is down, runs an earlier release, or kubeadm-monitor.service is stopped there"
            }
            Some(progress) => {
                progress.error.as_deref().unwrap_or("not finished; see journalctl -u kubeadm-monitor there")
            }
        };
        format!("{}: {reason}", self.name)
    }
}

/// Control planes go first, in the order of `hosts`, one at a time and only while all are healthy.
pub(super) fn next<'a>(announced: &Announcement, hosts: &'a [Participant]) -> Next<'a> {
    let phase = announced.step.phase;
    let mut unfinished = hosts.iter().filter(|host| !host.has_finished(phase)).peekable();
    if unfinished.peek().is_none() {
        return Next::Done;
    }
    let planes: Vec<_> = unfinished.filter(|host| host.is_control_plane && phase.restarts()).collect();
    let Some(&first) = planes.first() else {
        return if announced.turn == Turn::Others { Next::Wait } else { Next::Others };
    };
    let is_taken = matches!(&announced.turn, Turn::ControlPlane { name, .. } if planes.iter().any(|host| host.name == *name));
    match &first.progress {
        Some(progress)
            if !is_taken && first.has_finished(Phase::Check) && hosts.iter().all(|host| host.is_healthy) =>
        {
            Next::ControlPlane(&first.name, &progress.public_key)
        }
        _ => Next::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::super::protocol::{Credential, Step};
    use super::*;

    #[test]
    fn one_control_plane_restarts_at_a_time() {
        let turn_of = |name: &str| Turn::ControlPlane { name: name.to_owned(), sealed: String::new() };
        let (before, after) = (Some(Phase::Trust), Some(Phase::Switch));
        for (case, turn, done, is_healthy, expected) in [
            ("the first", Turn::Nobody, [before, before, before], true, Next::ControlPlane("a", "key")),
            ("a member is down", Turn::Nobody, [before, before, before], false, Next::Wait),
            ("another command gave a turn", turn_of("b"), [before, before, before], true, Next::Wait),
            ("the second", turn_of("a"), [after, before, before], true, Next::ControlPlane("b", "key")),
            ("it has just joined", turn_of("a"), [after, None, before], true, Next::Wait),
            ("workers come last", turn_of("b"), [after, after, before], true, Next::Others),
            ("a worker is down", Turn::Others, [after, after, None], true, Next::Wait),
            ("all are done", Turn::Others, [after, after, after], true, Next::Done),
        ] {
            let host = |(name, done): (&str, Option<Phase>)| Participant {
                name: name.to_owned(),
                is_control_plane: name != "worker",
                is_healthy: is_healthy || name != "b",
                progress: done.map(|_| Progress {
                    done,
                    public_key: "key".to_owned(),
                    ..Progress::default()
                }),
            };
            let hosts: Vec<_> = ["a", "b", "worker"].into_iter().zip(done).map(host).collect();
            let step = Step {
                id: "1".to_owned(),
                credential: Credential::Ca,
                phase: Phase::Switch,
                public: String::new(),
            };
            assert_eq!(
                next(&Announcement { step, turn, replaces_unfinished: false }, &hosts),
                expected,
                "{case}"
            );
        }
    }
}
