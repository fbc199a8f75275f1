# The audit policy of a new cluster. kubeadm does not overwrite your changes;
# restart kube-apiserver to apply them. The first matching rule decides.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  # Every access to credentials and containers, without request or response bodies.
  - level: Metadata
    resources:
      - group: ""
        resources: [secrets, serviceaccounts/token, pods/exec, pods/attach, pods/portforward, pods/proxy,
                    services/proxy, nodes/proxy]
  # Heartbeats, health checks and the cluster's own bookkeeping would crowd out the rest.
  - level: None
    nonResourceURLs: ["/healthz*", "/livez*", "/readyz*", /metrics, /version, /api, "/api/*", /apis, "/apis/*",
                      "/openapi/*"]
  - level: None
    verbs: [get, update, patch]
    resources:
      - {group: coordination.k8s.io, resources: [leases]}
      - {group: "", resources: [nodes/status, pods/status]}
  - level: None
    verbs: [create, update, patch]
    resources:
      - {group: "", resources: [events]}
      - {group: events.k8s.io, resources: [events]}
  - level: None
    verbs: [get, list, watch]
    userGroups: ["system:nodes", "system:node-proxiers", "system:serviceaccounts:kube-system"]
  - level: None
    verbs: [get, list, watch]
    users: ["system:kube-controller-manager", "system:kube-scheduler", "system:kube-proxy", "system:kube-dns"]
  - level: Metadata
