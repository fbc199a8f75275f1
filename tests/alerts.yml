# Unit tests of deploy/monitoring/alerts.yml: promtool test rules tests/alerts.yml
# Each case asserts the complete set of firing alerts. The suite `addons` checks the rules against real daemons.
rule_files: [../deploy/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: one healthy control plane
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'etcd_server_has_leader{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'store_voters{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'store_fault_tolerance{job="apiserver",instance="a"}', values: 0+0x90}
      - {series: 'store_member_reachable{job="apiserver",instance="a",member="1",name="a"}', values: 1+0x90}
      - {series: 'store_disk_full{job="apiserver",instance="a",member="1",name="a"}', values: 0+0x90}
      - {series: 'backup_failed{job="apiserver",instance="a",run="run.shared"}', values: 0+0x90}
      - {series: 'backup_stale{job="apiserver",instance="a",run="run.shared"}', values: 0+0x90}
      - {series: 'apiserver_certificate_ttl_seconds{job="apiserver",instance="a",certificate="apiserver"}', values: 3456000+0x90}
      - {series: 'apiserver_certificate_ttl_seconds{job="apiserver",instance="a",certificate="ca"}', values: 77760000+0x90}
    promql_expr_test:
      - <<: &firing {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 70m}
        exp_samples: []
  - name: external etcd, and a stock kubelet
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'kubernetes_build_info{job="apiserver",instance="a",git_version="v1.36.0+corten-0.3.0"}', values: 1+0x90}
      - {series: 'kubernetes_build_info{job="kubelet",instance="w",git_version="v1.34.3"}', values: 1+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples: []
  - name: a dead member of three is one alert
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'store_voters{job="apiserver",instance="a"}', values: 3+0x90}
      - {series: 'store_fault_tolerance{job="apiserver",instance="a"}', values: 0+0x90}
      - {series: 'store_member_reachable{job="apiserver",instance="a",member="3",name="c"}', values: 0+0x90}
      - {series: 'store_member_reachable{job="apiserver",instance="b",member="3",name="c"}', values: 0+0x90}
      - {series: 'etcd_network_peer_sent_failures_total{job="apiserver",instance="a",To="3"}', values: 0+9x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenStoreMemberUnreachable"}', value: 1}
          - {labels: '{alertname="CortenStoreNoFaultTolerance"}', value: 1}
  - name: a dead member, seen by release 0.2
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'etcd_network_peer_sent_failures_total{job="apiserver",instance="a",To="3"}', values: 0+9x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenStoreMemberUnreachable"}', value: 1}
  - name: a member restarts
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'store_voters{job="apiserver",instance="a"}', values: 3+0x90}
      - {series: 'store_fault_tolerance{job="apiserver",instance="a"}', values: 1+0x66 0+0x9}
      - {series: 'store_member_reachable{job="apiserver",instance="a",member="3",name="c"}', values: 1+0x66 0+0x9}
    promql_expr_test:
      - <<: *firing
        exp_samples: []
  - name: no quorum
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'etcd_server_has_leader{job="apiserver",instance="a"}', values: 0+0x90}
      - {series: 'store_voters{job="apiserver",instance="a"}', values: 3+0x90}
      - {series: 'store_fault_tolerance{job="apiserver",instance="a"}', values: -1+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenStoreNoQuorum"}', value: 1}
  - name: the only API server answers 503
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 0+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenAPIServerDown"}', value: 1}
          - {labels: '{alertname="CortenDaemonDown"}', value: 1}
  - name: a full disk
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'store_disk_full{job="apiserver",instance="a",member="1",name="a"}', values: 1+0x90}
      - {series: 'store_disk_full{job="apiserver",instance="b",member="1",name="a"}', values: 1+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenStoreDiskFull"}', value: 1}
  - name: no store quota
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'store_quota_used_bytes{job="apiserver",instance="a"}', values: 100+0x90}
      - {series: 'store_quota_bytes{job="apiserver",instance="a"}', values: 0+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples: []
  - name: a store near its quota
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'store_quota_used_bytes{job="apiserver",instance="a"}', values: 81+0x90}
      - {series: 'store_quota_bytes{job="apiserver",instance="a"}', values: 100+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenStoreQuotaNearlyFull"}', value: 1}
  - name: a store at its quota
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'store_quota_used_bytes{job="apiserver",instance="a"}', values: 100+0x90}
      - {series: 'store_quota_bytes{job="apiserver",instance="a"}', values: 100+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenStoreQuotaExceeded"}', value: 1}
  - name: backups
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'backup_failed{job="apiserver",instance="a",run="run.node.a"}', values: 1+0x90}
      - {series: 'backup_failed{job="apiserver",instance="b",run="run.node.a"}', values: 1+0x90}
      - {series: 'backup_stale{job="apiserver",instance="a",run="run.node.b"}', values: 1+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenBackupFailed"}', value: 1}
          - {labels: '{alertname="CortenBackupStale"}', value: 1}
  - name: an API server's certificate and the CA expire
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'apiserver_certificate_ttl_seconds{job="apiserver",instance="a",certificate="apiserver"}', values: 86400+0x90}
      - {series: 'apiserver_certificate_ttl_seconds{job="apiserver",instance="a",certificate="front-proxy-ca"}', values: 86400+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenCAExpiring"}', value: 1}
          - {labels: '{alertname="CortenHostCertificateExpiring"}', value: 1}
  - name: both certificates of a kubelet expire
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'kubelet_certificate_manager_client_ttl_seconds{job="kubelet",instance="w"}', values: 86400+0x90}
      - {series: 'kubelet_certificate_manager_server_ttl_seconds{job="kubelet",instance="w"}', values: 86400+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenHostCertificateExpiring"}', value: 1}
  - name: an expired certificate
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'apiserver_certificate_ttl_seconds{job="apiserver",instance="a",certificate="front-proxy-client"}', values: -5+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenCertificateExpired"}', value: 1}
  - name: an expired kubelet cannot be scraped
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'up{job="kubelet",instance="w"}', values: 1+0x9 0+0x80}
      - {series: 'kubelet_certificate_manager_client_ttl_seconds{job="kubelet",instance="w"}', values: 570-60x9}
      - {series: 'kubelet_certificate_manager_server_ttl_seconds{job="kubelet",instance="w"}', values: 570-60x9}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenCertificateExpired"}', value: 1}
          - {labels: '{alertname="CortenDaemonDown"}', value: 1}
  - name: a kubelet is down for another reason
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'up{job="kubelet",instance="w"}', values: 1+0x9 0+0x80}
      - {series: 'kubelet_certificate_manager_client_ttl_seconds{job="kubelet",instance="w"}', values: 9000000-60x9}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenDaemonDown"}', value: 1}
  - name: an unfinished upgrade
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'kubernetes_build_info{job="apiserver",instance="a",git_version="v1.36.0+corten-0.3.0"}', values: 1+0x90}
      - {series: 'kubernetes_build_info{job="kubelet",instance="w",git_version="v1.36.0+corten-0.2.0"}', values: 1+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="CortenVersionSkew"}', value: 1}
  - name: an upgrade in progress
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver",instance="a"}', values: 1+0x90}
      - {series: 'kubernetes_build_info{job="apiserver",instance="a",git_version="v1.36.0+corten-0.3.0"}', values: _x40 1+0x50}
      - {series: 'kubernetes_build_info{job="kubelet",instance="w",git_version="v1.36.0+corten-0.2.0"}', values: 1+0x90}
    promql_expr_test:
      - <<: *firing
        exp_samples: []
