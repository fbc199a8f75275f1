# Helm values for kube-prometheus-stack. Corten's daemons are not Pods, so list their hosts.
kubeControllerManager:
  endpoints: &control_planes [192.0.2.10]
kubeScheduler:
  endpoints: *control_planes
kubeProxy:
  endpoints: [192.0.2.10, 192.0.2.11]
kubeEtcd:
  endpoints: *control_planes
  service: {port: 6443, targetPort: 6443}
  serviceMonitor:
    scheme: https
    caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
    metricRelabelings: [{action: keep, sourceLabels: [__name__], regex: (etcd|process)_.*}]
prometheus:
  prometheusSpec:
    additionalScrapeConfigs:
      - job_name: coredns
        kubernetes_sd_configs: [{role: node}]
        relabel_configs:
          - {source_labels: [__address__], regex: '(.+):\d+', replacement: '$1:10254', target_label: __address__}
