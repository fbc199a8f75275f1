//! Runs the scenarios on one control plane, and reports what each costs.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, ValueEnum, value_parser};
use tokio::time::{Instant, sleep};

use super::control_plane::{COMPONENTS, ControlPlane, Programs};
use super::hollow_nodes::Fleet;
use super::node_daemons::Variant;
use super::report::Report;
use super::requests::{self, RequestOptions};
use super::scenarios::Cluster;

/// How long idle CPU use is sampled: a multiple of every periodic task's interval.
const IDLE_SAMPLE: Duration = Duration::from_secs(30);
/// A scenario ends when the nodes' watches have been quiet this long. The status updates, Events and
/// watch events that trail it count towards its CPU time.
const TRAILING_WORK: Duration = Duration::from_secs(3);

/// Scenarios run in this order. Those after `deploy` imply it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, ValueEnum)]
pub(super) enum Scenario {
    /// Server CPU of creates, patches, gets, lists and watch events.
    Requests,
    /// A control plane without nodes.
    Empty,
    /// Deployments from creation until their Pods are Running.
    Deploy,
    /// Only heartbeats.
    Rest,
    /// Latency and memory of Pod lists.
    Lists,
    /// A rolling update of 50 Deployments.
    Rollout,
    /// Deletion of one of the 50 namespaces.
    NamespaceDeletion,
    /// All nodes reconnect and list their Pods at once.
    Reconnect,
    /// SIGKILL for the API servers and the store.
    Restart,
    /// A tenth of the nodes stop.
    NodeLoss,
}

/// The load that every compared control plane gets.
#[derive(Debug, Args)]
pub(super) struct Load {
    /// Parent of the data directories.
    #[arg(long, default_value = "/var/tmp", value_name = "DIR")]
    dir: PathBuf,
    /// Hollow nodes.
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u16).range(1..=60_000))]
    pub(super) nodes: u16,
    /// Pods, in Deployments of 30.
    #[arg(long, default_value_t = 6000)]
    pods: usize,
    /// API servers, each with a store member.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=5))]
    members: u8,
    /// Pause before the scenario `rest`; `empty` waits a sixth of it.
    #[arg(long, default_value = "2m", value_name = "DURATION", value_parser = api::duration::parse_flag)]
    settle: Duration,
    /// Renew Leases only every 30 s during `deploy`, to fill a cluster whose heartbeats load the machine.
    #[arg(long)]
    sparse_renewals: bool,
    /// Scenarios to run [default: all; `requests` with --requests, `deploy` with --variants].
    #[arg(long, value_enum, value_delimiter = ',', value_name = "SCENARIO")]
    pub(super) only: Vec<Scenario>,
    #[command(flatten)]
    pub(super) requests: RequestOptions,
}

impl Load {
    /// Whether any scenario needs nodes and Pods.
    pub(super) fn has_nodes(&self) -> bool {
        self.only.iter().any(|scenario| *scenario >= Scenario::Deploy)
    }

    pub(super) async fn measure(
        &self,
        programs: &Programs,
        variant: Variant,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let start = || ControlPlane::start(programs, self.members.into(), &self.dir);
        if self.only.contains(&Scenario::Requests) {
            requests::run(&start().await?, &self.requests, report).await?;
        }
        if self.only == [Scenario::Requests] {
            return Ok(());
        }
        let mut cluster = Cluster::new(start().await?)?;
        cluster.plane.start_controllers(programs)?;
        for &scenario in &Scenario::value_variants()[1..] {
            if self.only.contains(&scenario) || (scenario == Scenario::Deploy && self.has_nodes()) {
                let result = async {
                    self.prepare(scenario, variant, &mut cluster).await?;
                    self.run_scenario(scenario, &mut cluster, report).await
                }
                .await;
                cluster.plane.daemons.check_running().and(result).with_context(|| {
                    format!("scenario {scenario:?} (last node error: {:?})", *cluster.fleet.last_error.lock())
                })?;
            }
        }
        Ok(())
    }

    /// The part of a scenario that is not measured.
    async fn prepare(
        &self,
        scenario: Scenario,
        variant: Variant,
        cluster: &mut Cluster,
    ) -> anyhow::Result<()> {
        cluster
            .fleet
            .skips_renewals
            .store(self.sparse_renewals && scenario == Scenario::Deploy, Ordering::Relaxed);
        match scenario {
            Scenario::Empty => sleep(self.settle / 6).await,
            Scenario::Rest => sleep(self.settle).await,
            Scenario::Deploy => {
                cluster.add_nodes(self.nodes.into(), variant).await?;
                cluster.fleet.traffic.quiet_for(2 * TRAILING_WORK).await?;
            }
            _ => {}
        }
        Ok(())
    }

    async fn run_scenario(
        &self,
        scenario: Scenario,
        cluster: &mut Cluster,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let name = scenario.to_possible_value().context("unnamed scenario")?.get_name().to_owned();
        // A restart resets the servers' metrics.
        let leases = if scenario == Scenario::Restart {
            Default::default()
        } else {
            cluster.plane.lease_histogram().await?
        };
        let (before, started) = (cluster.plane.usage()?, Instant::now());
        cluster.fleet.traffic.take();
        let mut pods = None;
        match scenario {
            Scenario::Requests | Scenario::Empty | Scenario::Rest => sleep(IDLE_SAMPLE).await,
            Scenario::Deploy => pods = Some(cluster.deploy(self.pods).await?),
            Scenario::Lists => cluster.lists(report).await?,
            Scenario::Rollout => pods = Some(cluster.roll_out().await?),
            Scenario::NamespaceDeletion => pods = Some(cluster.delete_namespace().await?),
            Scenario::Reconnect => cluster.reconnect().await?,
            Scenario::NodeLoss => cluster.lose_nodes().await?,
            Scenario::Restart => cluster.restart(report).await?,
        }
        let cpu_unit = if matches!(scenario, Scenario::Empty | Scenario::Rest) {
            Some(("% of a core", 100.0 / started.elapsed().as_secs_f64()))
        } else {
            report.add(format!("{name}: duration, s"), started.elapsed().as_secs_f64());
            cluster.fleet.traffic.quiet_for(TRAILING_WORK).await?;
            pods.map(|pods| ("CPU ms per Pod", 1e3 / pods as f64))
        };
        let after = cluster.plane.usage()?;
        let mut add_components = |unit: &str, values: [f64; 3]| {
            report.add(format!("{name}: total, {unit}"), values.iter().sum());
            if scenario <= Scenario::Rest || scenario >= Scenario::Restart {
                for (component, value) in COMPONENTS.iter().zip(values) {
                    report.add(format!("{name}:   {component}, {unit}"), value);
                }
            }
        };
        if let Some((unit, factor)) = cpu_unit {
            add_components(
                unit,
                [0, 1, 2].map(|at| after[at].cpu.saturating_sub(before[at].cpu).as_secs_f64() * factor),
            );
        }
        add_components("MiB", after.map(|usage| usage.resident_mib));
        if scenario == Scenario::Empty {
            report.add(
                "empty: anonymous memory, MiB",
                cluster.plane.usage()?.iter().map(|usage| usage.anonymous_mib).sum(),
            );
        }
        report_traffic(&name, cluster, report);
        report_renewals(&name, &cluster.fleet, report);
        if let Some(bound) = cluster.plane.lease_histogram().await?.p99_since(&leases) {
            report.add(format!("{name}: Lease renewal p99 in the server, at most ms"), bound);
        }
        Ok(())
    }
}

fn report_traffic(scenario: &str, cluster: &Cluster, report: &mut Report) {
    let (received, nodes) = (cluster.fleet.traffic.take(), cluster.node_count() as f64);
    if nodes > 0.0 {
        report.add(format!("{scenario}: watch events per node"), received.events as f64 / nodes);
        report.add(format!("{scenario}: watch events per node, KiB"), received.bytes as f64 / 1024.0 / nodes);
        report.add(format!("{scenario}: lists over gRPC per node"), received.lists as f64 / nodes);
    }
}

fn report_renewals(scenario: &str, fleet: &Fleet, report: &mut Report) {
    let mut all = std::mem::take(&mut *fleet.renewals.lock());
    all.sort_unstable();
    let connected: Vec<_> = all.iter().copied().filter(|(_, was_connected)| *was_connected).collect();
    let mut add_p99 = |name: &str, renewals: &[(Duration, bool)]| {
        if let Some((p99, _)) = renewals.get(renewals.len() * 99 / 100) {
            report.add(format!("{scenario}: {name}, ms"), p99.as_secs_f64() * 1e3);
        }
    };
    add_p99("Lease renewal p99", &all);
    if connected.len() < all.len() {
        add_p99("Lease renewal p99 once connected", &connected);
    }
    let mut failures = Vec::from_iter(std::mem::take(&mut *fleet.failed_renewals.lock()));
    let failed: usize = failures.iter().map(|(_, count)| count).sum();
    // Zero too: a comparison leaves out a figure that one side lacks, and a median needs every round.
    if failed > 0 || !all.is_empty() {
        report.add(format!("{scenario}: failed Lease renewals"), failed as f64);
    }
    failures.sort_unstable_by_key(|(_, count)| std::cmp::Reverse(*count));
    for (cause, count) in failures.iter().take(5) {
        eprintln!("{count:>8} {cause}");
    }
}
