# Scrapes Corten's daemons from a Prometheus Pod with the ServiceAccount of rbac.yaml.
global:
  scrape_interval: 30s
  evaluation_interval: 30s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: apiserver
    scheme: https
    authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
    tls_config: &cluster_ca {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
    kubernetes_sd_configs: &control_planes
      - role: endpoints
        namespaces: {names: [default]}
        selectors: [{role: endpoints, field: metadata.name=kubernetes}]

  - job_name: kube-controller-manager
    scheme: https
    authorization: *token
    tls_config: {insecure_skip_verify: true}  # self-signed, as upstream
    kubernetes_sd_configs: *control_planes
    relabel_configs:
      - {source_labels: [__address__], regex: '(.+):\d+', replacement: '$1:10257', target_label: __address__}

  - job_name: kube-scheduler
    scheme: https
    authorization: *token
    tls_config: {insecure_skip_verify: true}  # self-signed, as upstream
    kubernetes_sd_configs: *control_planes
    relabel_configs:
      - {source_labels: [__address__], regex: '(.+):\d+', replacement: '$1:10259', target_label: __address__}

  - job_name: kubelet
    scheme: https
    authorization: *token
    tls_config: *cluster_ca
    kubernetes_sd_configs: [{role: node}]

  - job_name: cadvisor
    scheme: https
    metrics_path: /metrics/cadvisor
    authorization: *token
    tls_config: *cluster_ca
    kubernetes_sd_configs: [{role: node}]

  - job_name: kube-proxy
    kubernetes_sd_configs: [{role: node}]
    relabel_configs:
      - {source_labels: [__address__], regex: '(.+):\d+', replacement: '$1:10249', target_label: __address__}

  - job_name: coredns
    kubernetes_sd_configs: [{role: node}]
    relabel_configs:
      - {source_labels: [__address__], regex: '(.+):\d+', replacement: '$1:10254', target_label: __address__}
