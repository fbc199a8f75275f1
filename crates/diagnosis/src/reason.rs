//! The reasons of findings. Their names are a released interface: the JSON output and the annotation
//! `corten.dev/intended` use them. `docs/reference/why-reasons.md` is generated from the table below.

#[cfg(test)]
mod tests;

/// Behaviour that several reasons share.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Property {
    /// Kubernetes reports it under this name, so [`Reason::reported`] yields it.
    Standard,
    /// It is about something that does not exist, and so cannot be annotated as intended.
    Missing,
    /// Its remedy adapts a Service, a probe or a limit to the present state.
    Adaptation,
}

macro_rules! reasons {
    ($($area:literal { $($name:ident $([$property:ident])?: $description:literal,)+ })+) => {
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub(crate) enum Reason {
            /// A state that needs no mention.
            #[default]
            None,
            /// Any other reason that Kubernetes or a controller reported. It has no property.
            Reported(String),
            $($(#[doc = $description] $name,)+)+
        }

        /// The reasons of each area, with their descriptions.
        const AREAS: &[(&str, &[(Reason, &str)])] = &[$(($area, &[$((Reason::$name, $description)),+])),+];

        impl Reason {
            pub(crate) fn name(&self) -> &str {
                match self {
                    Self::None => "",
                    Self::Reported(name) => name,
                    $($(Self::$name => stringify!($name),)+)+
                }
            }

            pub(crate) fn has(&self, property: Property) -> bool {
                match self {
                    $($($(Self::$name => property == Property::$property,)?)+)+
                    _ => false,
                }
            }
        }
    };
}

reasons! {
    "Containers" {
        CrashLoopBackOff [Standard]: "A container keeps exiting.",
        Error [Standard]: "A container failed, and is not restarted.",
        OOMKilled [Standard]: "The kernel killed a container, or its child processes, for lack of memory.",
        CPUThrottled: "A container is held to its CPU limit.",
        ImagePullBackOff [Standard]: "An image cannot be pulled.",
        InvalidImageName [Standard]: "An image's name is not valid.",
        ErrImageNeverPull [Standard]: "An image is not on the Node, and `imagePullPolicy` is `Never`.",
        RunContainerError [Standard]: "The container runtime cannot start a container's command.",
        PostStartHookError [Standard]: "A container's `postStart` hook fails.",
        LivenessProbeFailed [Adaptation]: "The kubelet kills a container that fails its liveness probe.",
        ReadinessProbeFailed [Adaptation]: "A container fails its readiness probe.",
        StartupProbeFailed [Adaptation]: "The kubelet kills a container that fails its startup probe.",
        Standby: "A replica is not ready because another one leads, which is no problem.",
        LoggedErrors: "A ready container logs errors.",
        EarlierErrors: "A ready container's errors have stopped, which is no problem.",
        StaleConfiguration: "A container runs with values that its ConfigMap or Secret no longer has.",
    }
    "Pods" {
        PodInitializing: "An init container does not finish.",
        ContainersNotReady: "A Pod does not become ready, and no cause was found.",
        ReadinessGatesNotReady: "A Pod waits for a readiness gate.",
        SidecarStillRunning: "A Pod does not complete, because one container runs on after another has \
            finished.",
        PodResizePending: "A Pod cannot get its new resources on its Node.",
        Evicted [Standard]: "The kubelet evicted a Pod.",
        DeadlineExceeded [Standard]: "A Job or Pod ran longer than `activeDeadlineSeconds`.",
        Terminating: "An object's deletion does not end, and no finalizer of its metadata holds it.",
        Finalizers: "Finalizers block an object's deletion.",
    }
    "Overrides and contradictions" {
        VariableOverridden: "A variable is defined twice, in `env` or `envFrom`.",
        ValueEncodedTwice: "A variable's value is still base64 when the program gets it.",
        ValueMalformed: "A variable's value has whitespace around it.",
        VariableNotExpanded: "A variable or argument keeps `$(NAME)` or `$NAME` as it is.",
        HostAliasOverride: "`hostAliases` gives a host another address.",
        DNSConfig: "`dnsConfig`, or a mount at `/etc/resolv.conf`, keeps names from resolving.",
        ResourcesInjected: "A limit or request comes from a LimitRange or a mutating webhook.",
        RolloutDeadlock: "The old Pod of a rolling update holds a lock, volume or host port that the new \
            one needs.",
        HeldByAnotherPod: "Another Pod holds a lock, volume or host port that only one can have.",
        SysctlTooTight: "A program runs into the limit of one of its Pod's sysctls.",
        HeapAboveLimit: "`-Xmx` or a similar size is not below the memory limit.",
        UlimitTooLow: "A program runs into a `ulimit` in its command.",
        FileMalformed: "A ConfigMap's script has CRLF, a byte order mark, no `#!` line or a missing \
            interpreter.",
        FileNotExecutable: "A ConfigMap's script has a mode such as 0644.",
        MountHidesFiles: "A volume is mounted over the program.",
        MountIsDirectory: "A mount without `subPath` is a directory where a file is expected.",
        VolumeNotShared: "The container that should write a file into an `emptyDir` writes elsewhere.",
        CommandMalformed: "`command` starts with a flag, `sh -c` gets separate words, or a flag and its \
            value are one item.",
        PathOverridden: "The variable `PATH` replaces the image's.",
        WorkingDirectory: "`workingDir` is not where the program or its files are.",
        ServiceLinkConflict: "A program rejects a `NAME_PORT` variable that the kubelet sets for a Service.",
    }
    "Missing objects" {
        ConfigMapNotFound [Missing]: "A referenced ConfigMap does not exist.",
        SecretNotFound [Missing]: "A referenced Secret does not exist.",
        KeyNotFound [Missing]: "A ConfigMap or Secret lacks a referenced key.",
        SubPathNotFound [Missing]: "A ConfigMap lacks the file that a `subPath` names.",
        ServiceNotFound [Missing]: "A referenced Service does not exist.",
        ServiceAccountNotFound [Missing]: "A referenced ServiceAccount does not exist.",
        RoleNotFound [Missing]: "A RoleBinding's Role does not exist.",
        ClusterRoleNotFound [Missing]: "A RoleBinding's ClusterRole does not exist.",
        PriorityClassNotFound [Missing]: "A Pod's PriorityClass does not exist.",
        PersistentVolumeClaimNotFound [Missing]: "A Pod's PersistentVolumeClaim does not exist.",
        PersistentVolumeNotFound [Missing]: "A claim's PersistentVolume does not exist.",
        StorageClassNotFound [Missing]: "A claim's StorageClass does not exist.",
        IngressClassNotFound [Missing]: "An Ingress's class does not exist.",
        DeploymentNotFound [Missing]: "The operator that objects wait for was deleted.",
        PodNotFound [Missing]: "The destination Pod of a connection does not exist.",
        NodeNotFound [Missing]: "A Pod's Node does not exist.",
        NotFound [Missing]: "An object no longer exists, and left only Warning Events.",
        InvalidName: "A reference has a name that no object can have, so no command is suggested.",
    }
    "Controllers" {
        DeploymentPaused: "A paused Deployment has Pods that are not up to date.",
        ProgressDeadlineExceeded [Standard]: "A Deployment's rollout is stuck.",
        RolloutBlocked: "A StatefulSet has a newer template, but does not replace an unready Pod.",
        OrderedReadyDeadlock: "A Pod waits for peers that its StatefulSet creates only once it is ready.",
        NoMatchingNodes: "A DaemonSet matches no Node.",
        ScaledToZero: "A workload that a Service's clients or other objects need has 0 replicas.",
        Suspended: "A Job or CronJob is suspended, which is no problem.",
        JobAlreadyActive: "A CronJob skips runs, because a Job does not end.",
        JobsOverlap: "A CronJob's runs pile up, because a Job does not end.",
        FailedGetScale: "A HorizontalPodAutoscaler's target does not exist.",
        TooManyReplicas [Adaptation]: "A HorizontalPodAutoscaler holds its target at `maxReplicas`.",
        NotObserved: "A controller has not processed an object's latest spec.",
    }
    "Scheduling" {
        Pending: "The default scheduler has not processed a Pod.",
        SchedulerNotRunning: "The scheduler in `schedulerName` has not processed a Pod.",
        SchedulingGated: "A Pod waits for its scheduling gates.",
        Unschedulable: "A Pod fits on no Node.",
        NodeCordoned: "A Pod fits only on a cordoned Node.",
        Preempted: "A Pod's predecessor was preempted, and its place is still taken.",
        Placeholder: "A Pod with a negative priority reserves capacity and is Pending, which is no problem.",
    }
    "Network" {
        NoEndpoints [Adaptation]: "A Service has neither a selector nor ready endpoints.",
        SelectorMismatch [Adaptation]: "No Pod matches a Service's selector.",
        SelectorTooBroad: "A Service also selects a Pod that does not serve its port.",
        TargetPortMismatch [Adaptation]: "A Service's Pods do not serve its `targetPort`.",
        ProtocolMismatch [Adaptation]: "A Service's port has another protocol than its Pods declare.",
        PortNameMismatch [Adaptation]: "A Service's port has another name in its EndpointSlice.",
        SubdomainMismatch [Adaptation]: "A Pod's subdomain is not the name of its headless Service.",
        ServicePortNotFound [Missing]: "A client or Ingress uses a port that its Service does not have.",
        PortNotServed: "A change of a workload closed its Service's port.",
        LoopbackOnly: "A Service's Pod listens on the loopback address only.",
        ConnectionRefused: "A Pod does not listen on the port of a connection.",
        LocalPortClosed: "A program connects to localhost, where nothing in its Pod listens.",
        NoPodIP: "One end of a connection has no IP address.",
        NoLocalEndpoints: "A Service with `internalTrafficPolicy: Local` has no endpoint on the client's \
            Node.",
        StaleEndpoints: "The endpoints of a Service without a selector are addresses that no Pod has.",
        NotHeadless: "A client uses a Pod's DNS name under a Service that is not headless.",
        ExternalNameUnresolved: "A Service's `externalName` cannot be resolved.",
        DNSPolicy: "A Pod's `dnsPolicy` bypasses the cluster DNS.",
        DNSBlocked: "A NetworkPolicy denies a Pod's queries to the cluster DNS.",
        DnsBlocked: "A NetworkPolicy's rule for DNS misses the built-in server under Calico or Cilium.",
        NetworkPolicyDenied: "A NetworkPolicy denies a connection.",
        LoadBalancerPending: "A LoadBalancer Service gets no external IP.",
        PortConflict: "A LoadBalancer Service's port is taken.",
        NoIngressClass: "An Ingress has no address and no class.",
    }
    "Servers" {
        ServerTimeout: "A client logs timeouts, other than those of its own connection pool.",
        ServerBlocked: "A client logs timeouts, while its server logs that requests wait for a lock.",
        ServerErrors: "A client logs HTTP 5xx, or that its server is full, read-only or out of connections.",
        ServerRejectsLogin: "A client logs rejected logins, and its server was changed in the last day.",
        DependencyChanged: "A client's error began after the last day's change to a Service, its workload \
            or their ConfigMaps and Secrets.",
    }
    "Storage" {
        FailedBinding: "No PersistentVolume matches a claim, and none is provisioned.",
        ProvisioningFailed: "A provisioner refuses a claim.",
        ExternalProvisioning: "A claim's provisioner has not created a volume.",
        ClaimLost: "A claim's PersistentVolume is gone, or bound to another claim.",
        ClaimInUse: "A claim is Terminating, but Pods still use it.",
        VolumeInUse: "A PersistentVolume is Terminating, but still bound.",
        VolumeFailed: "A PersistentVolume could not be reclaimed.",
        VolumePathMissing: "A local volume's directory is missing on its Node.",
        TrashDiskFull: "The disk of a local-path volume is nearly full, so the trash keeps a deleted volume for \
            24 hours at most.",
        FailedMount [Standard]: "A Pod's volume cannot be mounted.",
        FailedUnmount: "A terminating Pod's volume cannot be unmounted.",
    }
    "Access" {
        FailedCreate: "Admission control rejects a controller's Pods or Jobs.",
        ExceededQuota: "A ResourceQuota has no room for a workload's Pods.",
        WebhookUnavailable: "An admission webhook that cannot be called rejects requests.",
        Forbidden: "A container logs that RBAC denies a request of its ServiceAccount.",
        TokenNotMounted: "A program needs its ServiceAccount's token, and `automountServiceAccountToken` is \
            false.",
        Unreadable: "The evidence about an object could not be read.",
    }
    "Nodes" {
        NodeStatusUnknown: "A kubelet does not post its Node's status.",
        HostDown: "Other Nodes cannot reach a Node whose heartbeat is overdue.",
        PodNetworkChanged: "A Node has Pods on its previous pod network.",
        DisruptionBudget: "A PodDisruptionBudget can never allow an eviction.",
        LeaseExpired: "A Lease, such as the scheduler's or the controller manager's, is no longer renewed.",
    }
    "The cluster itself" {
        StoreMemberUnreachable: "The API server that answers cannot reach a member of the store; start the \
            host, or replace it.",
        NoFaultTolerance: "The store has several voters and cannot lose another; replace dead members, or \
            join a third control plane.",
        NoQuorum: "Too few voters can be reached, or they have no leader; start the others, or run `kubeadm \
            members recover`.",
        StoreMemberDiverged: "A member of the store has stopped, because it has writes that most members lack; \
            recover on it, or reset it.",
        StoreRivalReplaced: "Two control planes were recovered or restored separately, and one has set its \
            writes aside; go back to that store, or delete it.",
        StoreDiskFull: "A member of the store has less than 64 MiB free.",
        StoreQuotaExceeded: "The store has reached its quota; delete objects in the largest namespace, \
            which is named, or raise the quota.",
        BackupFailed: "The last scheduled backup failed, or a manual one that no success has followed; \
            correct the error, and run `kubeadm backup`.",
        BackupStale: "A scheduled backup is an hour late, or six hours while a run with volumes is \
            unfinished; run `kubeadm backup`.",
        RotationUnfinished: "A rotation is running, was interrupted, or stopped at `--keep-old`; run \
            `kubeadm certs rotate`.",
        CertificateExpiring: "A certificate of a host or of your kubeconfig has less than 7 days left, or \
            the CA less than 90.",
        CertificateExpired: "A certificate of a host, of the API server or of your kubeconfig, or the CA, \
            has expired.",
        VersionSkew: "A kubelet or API server runs another Corten release than the server that answers, or \
            a stock kubelet is newer or over three minor versions older; run `kubeadm upgrade apply`.",
    }
    "An unavailable API" {
        StoreUnavailable: "This server's member is stalled or behind, or the store does not answer and its \
            members cannot be read.",
        APIServerStarting: "The server has been starting for ten seconds or more, and does not finish \
            without a quorum.",
        StoreSuperseded: "The server is joining its cluster's successor.",
    }
}

impl Reason {
    /// The reason in a status or an Event. Tenants can write those, so it selects only standard reasons.
    pub(crate) fn reported(name: &str) -> Self {
        Self::find(Property::Standard, name).unwrap_or_else(|| Self::Reported(name.to_owned()))
    }

    /// The reason for a referenced object of this kind that does not exist.
    pub(crate) fn not_found(kind: &str) -> Self {
        Self::find(Property::Missing, &format!("{kind}NotFound")).unwrap_or(Self::NotFound)
    }

    fn find(property: Property, name: &str) -> Option<Self> {
        let mut all = AREAS.iter().flat_map(|(_, reasons)| *reasons).map(|(reason, _)| reason);
        all.find(|reason| reason.has(property) && reason.name() == name).cloned()
    }
}
