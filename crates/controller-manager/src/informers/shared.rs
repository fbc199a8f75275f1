//! Shared informers: one watch per kind, started on first use.

use std::sync::{Arc, OnceLock};

use api::metav1::ObjectMeta;
use api::types::admissionregistration::v1::ValidatingAdmissionPolicy;
use api::types::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use api::types::autoscaling::v2::HorizontalPodAutoscaler;
use api::types::batch::v1::{CronJob, Job};
use api::types::certificates::v1::CertificateSigningRequest;
use api::types::coordination::v1::Lease;
use api::types::core::v1::{
    ConfigMap, Endpoints, Namespace, Node, PersistentVolume, PersistentVolumeClaim, ReplicationController,
    ResourceQuota, Secret, Service, ServiceAccount,
};
use api::types::discovery::v1::EndpointSlice;
use api::types::networking::v1::{IPAddress, ServiceCIDR};
use api::types::policy::v1::PodDisruptionBudget;
use api::types::rbac::v1::ClusterRole;
use api::types::resource::v1::{DeviceClass, ResourceClaim, ResourceClaimTemplate, ResourceSlice};
use api::types::scheduling::v1alpha2::PodGroup;
use api::types::storage::v1::{CSIDriver, StorageClass, VolumeAttachment, VolumeAttributesClass};
use api::types::storagemigration::v1beta1::StorageVersionMigration;
use api::{LabelSelector, Metadata, ObjectKey, metav1};
use client::informer::{Cached, IndexTerms};
use client::{Change, Client, Informer, Scope};
use component_rules::volume_trash;
use reconcile::wiring::controller_of;

use crate::informers::load_balancer_indexes::{self, LOAD_BALANCER};
pub use crate::informers::pod_indexes::NAMESPACE;
use crate::informers::trimmed_crd::Crd;
use crate::informers::{node_indexes, pod_indexes, service_indexes};
use crate::objects::trimmed_pod::Pod;
use crate::objects::{owners, pods};

/// Index of objects by the uid of their controller; those without one are found
/// with the owner's own by [`claimable`].
pub const CONTROLLER: &str = "controller";
/// Index of Pods and VolumeAttachments by Node, of EndpointSlices by Service, of claims by the volume
/// that they name, and of volumes by the claim that they refer to.
pub const TIED_TO: &str = "tied to";
/// Index of pods that wait to be counted, by the job that is to let them go.
pub const TRACKED: &str = "tracked";

/// Index of claims that name no volume; the term is empty.
pub const UNBOUND: &str = "unbound";

/// Index of trash entries by the namespace of their claim.
pub(crate) const CLAIM_NAMESPACE: &str = "claim namespace";

/// The config map in each namespace that has the root CA.
pub const ROOT_CA: &str = "kube-root-ca.crt";
/// The public description of the cluster: its namespace and name.
pub const CLUSTER_INFO: (&str, &str) = ("kube-public", "cluster-info");
/// The namespace and the name of kubeadm's settings.
pub(crate) const KUBEADM_CONFIG: (&str, &str) = ("kube-system", "kubeadm-config");

/// The namespace of the leases by which nodes say that they live.
const NODE_LEASES: &str = "kube-node-lease";

type Shared<K> = OnceLock<Arc<Informer<K>>>;

/// The caches.
#[derive(Default)]
pub struct SharedInformers {
    client: Option<Client>,
    /// For each cache in use, what removes its subscribers.
    unsubscribers: parking_lot::Mutex<Vec<Box<dyn Fn() + Send>>>,
    attributes_classes: Shared<VolumeAttributesClass>,
    autoscalers: Shared<HorizontalPodAutoscaler>,
    bootstrap_tokens: Shared<Secret>,
    claims: Shared<PersistentVolumeClaim>,
    cluster_info: Shared<ConfigMap>,
    cluster_roles: Shared<ClusterRole>,
    config_maps: Shared<ConfigMap>,
    controller_revisions: Shared<ControllerRevision>,
    cron_jobs: Shared<CronJob>,
    csi_drivers: Shared<CSIDriver>,
    daemon_sets: Shared<DaemonSet>,
    definitions: Shared<Crd>,
    deployments: Shared<Deployment>,
    device_classes: Shared<DeviceClass>,
    disruption_budgets: Shared<PodDisruptionBudget>,
    endpoints: Shared<Endpoints>,
    ip_addresses: Shared<IPAddress>,
    jobs: Shared<Job>,
    leases: Shared<Lease>,
    namespaces: Shared<Namespace>,
    nodes: Shared<Node>,
    pods: Shared<Pod>,
    replica_sets: Shared<ReplicaSet>,
    replication_controllers: Shared<ReplicationController>,
    resource_claim_templates: Shared<ResourceClaimTemplate>,
    resource_claims: Shared<ResourceClaim>,
    resource_quotas: Shared<ResourceQuota>,
    resource_slices: Shared<ResourceSlice>,
    service_account_tokens: Shared<Secret>,
    service_accounts: Shared<ServiceAccount>,
    service_cidrs: Shared<ServiceCIDR>,
    services: Shared<Service>,
    signing_requests: Shared<CertificateSigningRequest>,
    slices: Shared<EndpointSlice>,
    stateful_sets: Shared<StatefulSet>,
    storage_classes: Shared<StorageClass>,
    token_tracking: Shared<ConfigMap>,
    kubeadm_config: Shared<ConfigMap>,
    volume_attachments: Shared<VolumeAttachment>,
    volume_trash: Shared<ConfigMap>,
    volumes: Shared<PersistentVolume>,
    pod_groups: Shared<PodGroup>,
    storage_migrations: Shared<StorageVersionMigration>,
    admission_policies: Shared<ValidatingAdmissionPolicy>,
}

/// The term of an index by controller under which the objects of a namespace
/// are that have none.
fn orphans_in(namespace: &str) -> String {
    format!("none/{namespace}")
}

/// The objects that an owner controls, and those of its namespace that nobody controls.
pub fn claimable<O: Cached>(
    cache: &Informer<O>,
    owner: &impl Metadata<Ty = ObjectMeta>,
    namespace: &str,
) -> Vec<Arc<O>> {
    let mut all = cache.indexed(CONTROLLER, owners::uid(owner));
    all.extend(cache.indexed(CONTROLLER, &orphans_in(namespace)));
    all
}

/// The keys of those in a namespace that may want an object without controller.
pub fn adopters<O: Cached, K: Cached>(
    adopting: &Informer<O>,
    change: &Change<'_, K>,
    selector: impl Fn(&O) -> LabelSelector,
) -> Vec<ObjectKey> {
    let Some(orphan) = change.new.map(|object| object.metadata()).filter(|one| controller_of(one).is_none())
    else {
        return Vec::new();
    };
    let candidates = adopting.indexed(NAMESPACE, &change.key.namespace);
    let selecting = candidates.iter().filter(|one| selector(one).matches(&orphan.labels));
    selecting.map(|one| ObjectKey::of(&**one)).collect()
}

fn controller<K: Metadata<Ty = ObjectMeta>>(object: &K) -> Vec<String> {
    let metadata: &metav1::ObjectMeta = object.metadata();
    let orphan = || orphans_in(metadata.namespace.as_deref().unwrap_or_default());
    vec![controller_of(metadata).map_or_else(orphan, |owner| owner.uid.clone())]
}

fn namespace<K: Metadata<Ty = ObjectMeta>>(object: &K) -> Vec<String> {
    object.metadata().namespace.iter().cloned().collect()
}

fn node(pod: &Pod) -> Vec<String> {
    pod.spec.iter().filter_map(|spec| spec.node_name.clone()).collect()
}

fn attached_node(attachment: &VolumeAttachment) -> Vec<String> {
    vec![attachment.spec.node_name.clone()]
}

fn named_volume(claim: &PersistentVolumeClaim) -> Option<&String> {
    claim.spec.as_ref()?.volume_name.as_ref().filter(|name| !name.is_empty())
}

fn volume(claim: &PersistentVolumeClaim) -> Vec<String> {
    named_volume(claim).into_iter().cloned().collect()
}

fn unbound(claim: &PersistentVolumeClaim) -> Vec<String> {
    named_volume(claim).is_none().then(String::new).into_iter().collect()
}

fn claim(volume: &PersistentVolume) -> Vec<String> {
    let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let key = reference.map(|one| {
        let text = |part: &Option<String>| part.clone().unwrap_or_default();
        ObjectKey::new(text(&one.namespace), text(&one.name))
    });
    key.map(|key| key.to_string()).into_iter().collect()
}

fn trash_node(entry: &ConfigMap) -> Vec<String> {
    volume_trash::Entry::read(entry).map(|entry| entry.node).into_iter().collect()
}

fn claim_namespace(entry: &ConfigMap) -> Vec<String> {
    let labels = entry.metadata.labels.as_ref();
    labels.and_then(|labels| labels.get(volume_trash::CLAIM_NAMESPACE_LABEL).cloned()).into_iter().collect()
}

fn tracking_job(pod: &Pod) -> Vec<String> {
    crate::objects::job_tracking::tracking_job(pod).map(|key| key.to_string()).into_iter().collect()
}

fn service(slice: &EndpointSlice) -> Vec<String> {
    let name = slice.metadata.labels.as_ref().and_then(|labels| labels.get(crate::objects::SERVICE_NAME));
    let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
    name.map(|name| format!("{namespace}/{name}")).into_iter().collect()
}

impl SharedInformers {
    /// Caches that follow a server.
    #[must_use]
    pub fn following(client: Client) -> Self {
        Self { client: Some(client), ..Self::default() }
    }

    /// Removes the subscribers of every cache.
    pub(crate) fn unsubscribe_all(&self) {
        self.unsubscribers.lock().iter().for_each(|unsubscribe| unsubscribe());
    }

    /// Runs `subscribe` with its subscriptions to the Pod cache, by far the largest, batched.
    pub(crate) fn batch_subscriptions<T>(&self, subscribe: impl FnOnce() -> T) -> T {
        match self.pods.get() {
            Some(pods) => pods.batch_subscriptions(subscribe),
            None => subscribe(),
        }
    }

    fn of<K: Cached>(
        &self,
        shared: &Shared<K>,
        scope: Scope,
        indexes: Vec<(&'static str, IndexTerms<K>)>,
    ) -> Arc<Informer<K>> {
        self.filled(shared, scope, || Informer::empty(indexes))
    }

    /// For kinds that are numerous, and read through keys or indexes.
    fn compressing<K: Cached + serde::Serialize + PartialEq>(
        &self,
        shared: &Shared<K>,
        indexes: Vec<(&'static str, IndexTerms<K>)>,
    ) -> Arc<Informer<K>> {
        self.filled(shared, Scope::default(), || Informer::empty(indexes).compressing())
    }

    fn filled<K: Cached>(
        &self,
        shared: &Shared<K>,
        scope: Scope,
        empty: impl FnOnce() -> Informer<K>,
    ) -> Arc<Informer<K>> {
        let cache = shared.get_or_init(|| {
            let cache = match &self.client {
                Some(client) => empty().follow(client, scope),
                None => Arc::new(empty()),
            };
            let subscribed = Arc::clone(&cache);
            self.unsubscribers.lock().push(Box::new(move || subscribed.unsubscribe_all()));
            cache
        });
        Arc::clone(cache)
    }

    /// The config maps that hold the root CA, one in each namespace.
    #[must_use]
    pub fn root_ca_config_maps(&self) -> Arc<Informer<ConfigMap>> {
        let scope = Scope { fields: format!("metadata.name={ROOT_CA}"), ..Scope::default() };
        self.of(&self.config_maps, scope, vec![])
    }

    /// Tokens of service accounts that are kept as secrets.
    #[must_use]
    pub fn service_account_tokens(&self) -> Arc<Informer<Secret>> {
        let fields = "type=kubernetes.io/service-account-token".to_owned();
        self.of(&self.service_account_tokens, Scope { fields, ..Scope::default() }, vec![])
    }

    /// The config map that says since when the use of such tokens is noted.
    #[must_use]
    pub fn token_tracking(&self) -> Arc<Informer<ConfigMap>> {
        let scope = Scope {
            namespace: "kube-system".to_owned(),
            fields: "metadata.name=kube-apiserver-legacy-service-account-token-tracking".to_owned(),
            ..Scope::default()
        };
        self.of(&self.token_tracking, scope, vec![])
    }

    /// The ConfigMap with kubeadm's ClusterConfiguration.
    pub(crate) fn kubeadm_config(&self) -> Arc<Informer<ConfigMap>> {
        let (namespace, name) = KUBEADM_CONFIG;
        let scope = Scope {
            namespace: namespace.to_owned(),
            fields: format!("metadata.name={name}"),
            ..Scope::default()
        };
        self.of(&self.kubeadm_config, scope, vec![])
    }

    /// Bootstrap tokens.
    #[must_use]
    pub fn bootstrap_tokens(&self) -> Arc<Informer<Secret>> {
        let scope = Scope {
            namespace: "kube-system".to_owned(),
            fields: "type=bootstrap.kubernetes.io/token".to_owned(),
            ..Scope::default()
        };
        self.of(&self.bootstrap_tokens, scope, vec![])
    }

    /// The public description of the cluster.
    #[must_use]
    pub fn cluster_info(&self) -> Arc<Informer<ConfigMap>> {
        let scope = Scope {
            namespace: CLUSTER_INFO.0.to_owned(),
            fields: format!("metadata.name={}", CLUSTER_INFO.1),
            ..Scope::default()
        };
        self.of(&self.cluster_info, scope, vec![])
    }

    /// Cluster roles.
    #[must_use]
    pub fn cluster_roles(&self) -> Arc<Informer<ClusterRole>> {
        self.of(&self.cluster_roles, Scope::default(), vec![])
    }

    /// Certificate signing requests.
    #[must_use]
    pub fn signing_requests(&self) -> Arc<Informer<CertificateSigningRequest>> {
        self.of(&self.signing_requests, Scope::default(), vec![])
    }

    /// Controller revisions.
    #[must_use]
    pub fn controller_revisions(&self) -> Arc<Informer<ControllerRevision>> {
        self.of(&self.controller_revisions, Scope::default(), vec![(CONTROLLER, controller)])
    }

    /// Horizontal pod autoscalers.
    #[must_use]
    pub fn autoscalers(&self) -> Arc<Informer<HorizontalPodAutoscaler>> {
        self.of(&self.autoscalers, Scope::default(), vec![])
    }

    /// Cron jobs.
    #[must_use]
    pub fn cron_jobs(&self) -> Arc<Informer<CronJob>> {
        self.of(&self.cron_jobs, Scope::default(), vec![])
    }

    /// What drivers of volumes say of themselves.
    #[must_use]
    pub fn csi_drivers(&self) -> Arc<Informer<CSIDriver>> {
        self.of(&self.csi_drivers, Scope::default(), vec![])
    }

    /// Attachments of volumes to nodes.
    #[must_use]
    pub fn volume_attachments(&self) -> Arc<Informer<VolumeAttachment>> {
        self.of(&self.volume_attachments, Scope::default(), vec![(TIED_TO, attached_node)])
    }

    /// Daemon sets.
    #[must_use]
    pub fn daemon_sets(&self) -> Arc<Informer<DaemonSet>> {
        self.of(
            &self.daemon_sets,
            Scope::default(),
            vec![(NAMESPACE, namespace), (LOAD_BALANCER, load_balancer_indexes::of_daemon_set)],
        )
    }

    /// Definitions of custom resources, as far as their versions go.
    #[must_use]
    pub fn definitions(&self) -> Arc<Informer<Crd>> {
        self.of(&self.definitions, Scope::default(), vec![])
    }

    /// Deployments.
    #[must_use]
    pub fn deployments(&self) -> Arc<Informer<Deployment>> {
        self.compressing(
            &self.deployments,
            vec![(NAMESPACE, namespace), (LOAD_BALANCER, load_balancer_indexes::of_deployment)],
        )
    }

    /// Disruption budgets.
    #[must_use]
    pub fn disruption_budgets(&self) -> Arc<Informer<PodDisruptionBudget>> {
        self.of(&self.disruption_budgets, Scope::default(), vec![(NAMESPACE, namespace)])
    }

    /// Migrations of what is stored.
    #[must_use]
    pub fn storage_migrations(&self) -> Arc<Informer<StorageVersionMigration>> {
        self.of(&self.storage_migrations, Scope::default(), vec![])
    }

    /// Groups of pods that are placed together.
    #[must_use]
    pub fn pod_groups(&self) -> Arc<Informer<PodGroup>> {
        self.of(&self.pod_groups, Scope::default(), vec![])
    }

    /// Policies that refuse requests.
    #[must_use]
    pub fn admission_policies(&self) -> Arc<Informer<ValidatingAdmissionPolicy>> {
        self.of(&self.admission_policies, Scope::default(), vec![])
    }

    /// Endpoints.
    #[must_use]
    pub fn endpoints(&self) -> Arc<Informer<Endpoints>> {
        self.compressing(&self.endpoints, vec![])
    }

    /// Addresses of services.
    #[must_use]
    pub fn ip_addresses(&self) -> Arc<Informer<IPAddress>> {
        self.of(&self.ip_addresses, Scope::default(), vec![])
    }

    /// Ranges of addresses of services.
    #[must_use]
    pub fn service_cidrs(&self) -> Arc<Informer<ServiceCIDR>> {
        self.of(&self.service_cidrs, Scope::default(), vec![])
    }

    /// Jobs.
    #[must_use]
    pub fn jobs(&self) -> Arc<Informer<Job>> {
        self.of(&self.jobs, Scope::default(), vec![(CONTROLLER, controller), (NAMESPACE, namespace)])
    }

    /// The leases by which nodes say that they live.
    #[must_use]
    pub fn node_leases(&self) -> Arc<Informer<Lease>> {
        let scope = Scope { namespace: NODE_LEASES.to_owned(), ..Scope::default() };
        self.of(&self.leases, scope, vec![])
    }

    /// Namespaces.
    #[must_use]
    pub fn namespaces(&self) -> Arc<Informer<Namespace>> {
        self.of(&self.namespaces, Scope::default(), vec![])
    }

    /// Nodes.
    #[must_use]
    pub fn nodes(&self) -> Arc<Informer<Node>> {
        self.of(&self.nodes, Scope::default(), node_indexes::ALL.into())
    }

    /// Pods.
    #[must_use]
    pub fn pods(&self) -> Arc<Informer<Pod>> {
        let mut indexes: Vec<(&'static str, IndexTerms<Pod>)> =
            vec![(CONTROLLER, controller), (NAMESPACE, namespace), (TIED_TO, node), (TRACKED, tracking_job)];
        indexes.extend(pod_indexes::ALL);
        indexes.push((LOAD_BALANCER, load_balancer_indexes::of_pod));
        self.filled(&self.pods, Scope::default(), || {
            Informer::empty(indexes).lightened(pods::lighten).compressing()
        })
    }

    /// Classes of volume attributes.
    #[must_use]
    pub fn attributes_classes(&self) -> Arc<Informer<VolumeAttributesClass>> {
        self.of(&self.attributes_classes, Scope::default(), vec![])
    }

    /// Persistent volumes.
    #[must_use]
    pub fn volumes(&self) -> Arc<Informer<PersistentVolume>> {
        self.of(&self.volumes, Scope::default(), vec![(TIED_TO, claim)])
    }

    /// The entries of the volume trash; [`TIED_TO`] finds those of a Node.
    pub(crate) fn volume_trash(&self) -> Arc<Informer<ConfigMap>> {
        let scope = Scope {
            namespace: volume_trash::NAMESPACE.to_owned(),
            labels: volume_trash::LABEL.to_owned(),
            ..Scope::default()
        };
        let indexes: Vec<(&'static str, IndexTerms<ConfigMap>)> =
            vec![(TIED_TO, trash_node), (CLAIM_NAMESPACE, claim_namespace)];
        self.of(&self.volume_trash, scope, indexes)
    }

    /// Claims of persistent volumes.
    #[must_use]
    pub fn claims(&self) -> Arc<Informer<PersistentVolumeClaim>> {
        let indexes: Vec<(&'static str, IndexTerms<PersistentVolumeClaim>)> =
            vec![(NAMESPACE, namespace), (TIED_TO, volume), (UNBOUND, unbound)];
        self.of(&self.claims, Scope::default(), indexes)
    }

    /// Resource claims.
    #[must_use]
    pub fn resource_claims(&self) -> Arc<Informer<ResourceClaim>> {
        self.of(
            &self.resource_claims,
            Scope::default(),
            vec![(CONTROLLER, controller), (NAMESPACE, namespace)],
        )
    }

    /// Classes of devices.
    #[must_use]
    pub fn device_classes(&self) -> Arc<Informer<DeviceClass>> {
        self.of(&self.device_classes, Scope::default(), vec![])
    }

    /// Templates of resource claims.
    #[must_use]
    pub fn resource_claim_templates(&self) -> Arc<Informer<ResourceClaimTemplate>> {
        self.of(&self.resource_claim_templates, Scope::default(), vec![])
    }

    /// The devices that drivers offer.
    #[must_use]
    pub fn resource_slices(&self) -> Arc<Informer<ResourceSlice>> {
        self.of(&self.resource_slices, Scope::default(), vec![])
    }

    /// Resource quotas.
    #[must_use]
    pub fn resource_quotas(&self) -> Arc<Informer<ResourceQuota>> {
        self.of(&self.resource_quotas, Scope::default(), vec![(NAMESPACE, namespace)])
    }

    /// Replica sets.
    #[must_use]
    pub fn replica_sets(&self) -> Arc<Informer<ReplicaSet>> {
        self.compressing(&self.replica_sets, vec![(CONTROLLER, controller), (NAMESPACE, namespace)])
    }

    /// Replication controllers.
    #[must_use]
    pub fn replication_controllers(&self) -> Arc<Informer<ReplicationController>> {
        self.of(
            &self.replication_controllers,
            Scope::default(),
            vec![(CONTROLLER, controller), (NAMESPACE, namespace)],
        )
    }

    /// Service accounts.
    #[must_use]
    pub fn service_accounts(&self) -> Arc<Informer<ServiceAccount>> {
        self.of(&self.service_accounts, Scope::default(), vec![])
    }

    /// Services.
    #[must_use]
    pub fn services(&self) -> Arc<Informer<Service>> {
        use service_indexes::{BY_LOAD_BALANCER, BY_SELECTOR};
        self.of(&self.services, Scope::default(), vec![(NAMESPACE, namespace), BY_SELECTOR, BY_LOAD_BALANCER])
    }

    /// Stateful sets.
    #[must_use]
    pub fn stateful_sets(&self) -> Arc<Informer<StatefulSet>> {
        self.of(&self.stateful_sets, Scope::default(), vec![(NAMESPACE, namespace)])
    }

    /// Storage classes.
    #[must_use]
    pub fn storage_classes(&self) -> Arc<Informer<StorageClass>> {
        self.of(&self.storage_classes, Scope::default(), vec![])
    }

    /// Endpoint slices.
    #[must_use]
    pub fn slices(&self) -> Arc<Informer<EndpointSlice>> {
        self.compressing(&self.slices, vec![(TIED_TO, service)])
    }
}

#[cfg(test)]
impl SharedInformers {
    /// What fills, in a simulation, the caches that somebody asked for.
    pub(crate) fn feeds(&self) -> Vec<reconcile::simulation::FakeWatch> {
        fn of<K: Cached>(shared: &Shared<K>) -> Option<reconcile::simulation::FakeWatch> {
            shared.get().map(reconcile::simulation::FakeWatch::of)
        }
        let all = [
            of(&self.attributes_classes),
            of(&self.autoscalers),
            of(&self.bootstrap_tokens),
            of(&self.claims),
            of(&self.cluster_info),
            of(&self.cluster_roles),
            of(&self.config_maps),
            of(&self.controller_revisions),
            of(&self.cron_jobs),
            of(&self.csi_drivers),
            of(&self.daemon_sets),
            of(&self.definitions),
            of(&self.deployments),
            of(&self.device_classes),
            of(&self.disruption_budgets),
            of(&self.endpoints),
            of(&self.ip_addresses),
            of(&self.jobs),
            of(&self.leases),
            of(&self.namespaces),
            of(&self.nodes),
            of(&self.pods),
            of(&self.replica_sets),
            of(&self.replication_controllers),
            of(&self.resource_claim_templates),
            of(&self.resource_claims),
            of(&self.resource_quotas),
            of(&self.resource_slices),
            of(&self.service_account_tokens),
            of(&self.service_accounts),
            of(&self.service_cidrs),
            of(&self.services),
            of(&self.signing_requests),
            of(&self.slices),
            of(&self.stateful_sets),
            of(&self.storage_classes),
            of(&self.token_tracking),
            of(&self.kubeadm_config),
            of(&self.volume_attachments),
            of(&self.volume_trash),
            of(&self.volumes),
            of(&self.pod_groups),
            of(&self.storage_migrations),
            of(&self.admission_policies),
        ];
        all.into_iter().flatten().collect()
    }
}
