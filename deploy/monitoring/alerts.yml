groups:
  - name: corten
    rules:
      - alert: CortenDaemonDown
        expr: up{job=~"apiserver|kube-controller-manager|kube-scheduler|kubelet|kube-proxy|coredns"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} on {{ $labels.instance }} cannot be scraped."
      - alert: CortenAPIServerDown
        expr: absent(up{job="apiserver"} == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No API server can be scraped."
      - alert: CortenStoreNoQuorum
        expr: etcd_server_has_leader{job="apiserver"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store member on {{ $labels.instance }} has no leader, so it refuses API requests."
      - alert: CortenStoreMemberUnreachable
        expr: sum by (To) (rate(etcd_network_peer_sent_failures_total{job="apiserver"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Store member {{ $labels.To }} is unreachable; see kubeadm members list."
      - alert: CortenStoreSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="apiserver"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Raft log syncs on {{ $labels.instance }} take over 500 ms."
      - alert: CortenCertificateExpiring
        expr: increase(apiserver_client_certificate_expiration_seconds_bucket{le=~"604800(.0)?"}[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A client certificate in use expires within a week; see kubeadm certs check-expiration."
      - alert: CortenAPIErrors
        expr: sum(rate(apiserver_request_total{code=~"5.."}[5m])) / sum(rate(apiserver_request_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Over 5% of API requests fail."
      - alert: CortenAPIServiceUnavailable
        expr: max by (name) (aggregator_unavailable_apiservice) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "APIService {{ $labels.name }} is unavailable."
      - alert: CortenPodsUnschedulable
        expr: max(scheduler_pending_pods{queue="unschedulable"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Pods fit on no Node; see kubectl why pod/NAME."
