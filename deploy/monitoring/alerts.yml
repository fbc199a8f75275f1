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
          summary: "No API server can be scraped. One that starts without a quorum serves no metrics; see kubectl why."
      - alert: CortenStoreNoQuorum
        expr: etcd_server_has_leader{job="apiserver"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store member on {{ $labels.instance }} has no leader, so it refuses API requests. Start the other control planes; if most are lost, run kubeadm members recover."
      # The second part is for API servers of release 0.2.
      - alert: CortenStoreMemberUnreachable
        expr: >-
          min by (member, name) (store_member_reachable{job="apiserver"}) == 0
          or sum by (To) (rate(etcd_network_peer_sent_failures_total{job="apiserver"}[2m])
          unless on (instance) store_voters{job="apiserver"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Store member {{ $labels.name }}{{ $labels.To }} is unreachable; see kubeadm members list. If its host is lost, delete its Node or run kubeadm members remove."
      - alert: CortenStoreNoFaultTolerance
        expr: max(store_fault_tolerance{job="apiserver"}) == 0 and max(store_voters{job="apiserver"}) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One more failure of a control plane stops the API; see kubeadm members list."
      - alert: CortenStoreDiskFull
        expr: max by (member, name) (store_disk_full{job="apiserver"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store member on {{ $labels.name }} refuses writes. Free space on the disk that holds /var/lib/corten."
      - alert: CortenStoreQuotaNearlyFull
        expr: max(store_quota_used_bytes{job="apiserver"} / (store_quota_bytes{job="apiserver"} > 0)) > 0.8 < 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The store has used over 80% of its quota. Delete objects, or give the API servers more memory or a larger --store-quota."
      - alert: CortenStoreQuotaExceeded
        expr: max(store_quota_used_bytes{job="apiserver"} / (store_quota_bytes{job="apiserver"} > 0)) >= 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store has reached its quota, and refuses writes that add to it. kubectl why names the largest namespace."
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
      - alert: CortenHostCertificateExpiring
        expr: >-
          0 < apiserver_certificate_ttl_seconds{certificate!~"(.*-)?ca"} < 7 * 86400
          or 0 < kubelet_certificate_manager_client_ttl_seconds < 7 * 86400
          or 0 < kubelet_certificate_manager_server_ttl_seconds < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A certificate on {{ $labels.instance }} expires within a week; run kubeadm certs renew all there."
      - alert: CortenCAExpiring
        expr: 0 < min by (certificate) (apiserver_certificate_ttl_seconds{certificate=~"(.*-)?ca"}) < 90 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The CA certificate {{ $labels.certificate }} expires within 90 days; run kubeadm certs rotate ca."
      # A daemon whose certificate has expired often cannot be scraped, so its last sample counts.
      - alert: CortenCertificateExpired
        expr: >-
          apiserver_certificate_ttl_seconds <= 0
          or kubelet_certificate_manager_client_ttl_seconds <= 0
          or kubelet_certificate_manager_server_ttl_seconds <= 0
          or (last_over_time(kubelet_certificate_manager_client_ttl_seconds[1d]) < 300 and on (job, instance) up == 0)
          or (last_over_time(kubelet_certificate_manager_server_ttl_seconds[1d]) < 300 and on (job, instance) up == 0)
          or (last_over_time(apiserver_certificate_ttl_seconds[1d]) < 300 and on (job, instance) up == 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A certificate on {{ $labels.instance }} has expired; see kubeadm certs check-expiration, and run kubeadm certs renew all there, on a worker with --token."
      - alert: CortenBackupFailed
        expr: max by (run) (backup_failed{job="apiserver"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last backup ({{ $labels.run }}) failed. kubectl why shows the error; then run kubeadm backup."
      - alert: CortenBackupStale
        expr: max by (run) (backup_stale{job="apiserver"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A scheduled backup ({{ $labels.run }}) is overdue; see kubectl why, and run kubeadm backup."
      - alert: CortenVersionSkew
        expr: count(count by (git_version) (kubernetes_build_info{git_version=~".*corten.*"})) > 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Daemons run different releases; see kubectl why, and run kubeadm upgrade apply on the remaining hosts."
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
