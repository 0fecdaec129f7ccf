# Unit tests of alerts.yml: every rule fires on its failure and stays quiet on a healthy system.
# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 5s
tests:
  - name: "all is well: nothing fires"
    interval: 5s
    input_series:
      - { series: 'tidegate_last_cycle_timestamp_seconds{instance="s1"}', values: '0+5x80' }
      - { series: 'tidegate_store_well{instance="s1"}', values: '1x80' }
      - { series: 'tidegate_store_away{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_cell_problems{instance="s1",kind="silent"}', values: '0x80' }
      - { series: 'tidegate_cell_problems{instance="s1",kind="not_enforced"}', values: '0x80' }
      - { series: 'tidegate_cell_problems{instance="s1",kind="quota_lent"}', values: '0x80' }
      - { series: 'tidegate_cell_problems{instance="s1",kind="drain_conflict"}', values: '0x80' }
      - { series: 'tidegate_cell_problems{instance="s1",kind="not_active"}', values: '0x80' }
      - { series: 'tidegate_store_file_bytes{instance="s1"}', values: '900x160' }
      - { series: 'tidegate_store_quota_bytes{instance="s1"}', values: '0x160' }
      - { series: 'tidegate_store_file_bytes{instance="s2"}', values: '700x160' }
      - { series: 'tidegate_store_quota_bytes{instance="s2"}', values: '1000x160' }
      - { series: 'tidegate_servers_unheard{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_server_generations_apart_milliseconds{instance="s1"}', values: '120x80' }
      - { series: 'tidegate_clocks_apart_milliseconds{instance="s1"}', values: '40x80' }
      - { series: 'tidegate_versions{instance="s1"}', values: '1x80' }
      - { series: 'tidegate_certificate_ends_timestamp_seconds{instance="s1",of="own"}', values: '2592000x80' }
      - { series: 'tidegate_certificate_files_refused{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_journal_entries_dropped_total{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_publish_failures_total{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_plans_refused_total{instance="s1"}', values: '3x80' }
      - { series: 'tidegate_automation_on{instance="s1",kind="safety"}', values: '1x80' }
      - { series: 'tidegate_automation_on{instance="s1",kind="economic"}', values: '1x80' }
      - { series: 'tidegate_series_dropped{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_places_unresolved{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_alertmanagers_failing{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_override_ends_timestamp_seconds{instance="s1",kind="ramp_abort"}', values: '0x80' }
      - { series: 'tidegate_override_ends_timestamp_seconds{instance="s1",kind="drain"}', values: '86400x80' }
      - { series: 'tidegate_region_down{instance="s1",region="aws/us-east-1"}', values: '0x80' }
      - { series: 'tidegate_region_down{instance="s1",region="aws/eu-central-1"}', values: '0x80' }
      - { series: 'tidegate_endpoints{instance="s1",service="payroll",region="aws/us-east-1",health="healthy"}', values: '3x80' }
      - { series: 'tidegate_endpoints{instance="s1",service="payroll",region="aws/us-east-1",health="degraded"}', values: '0x80' }
      - { series: 'tidegate_endpoints{instance="s1",service="payroll",region="aws/us-east-1",health="down"}', values: '1x80' }
      - { series: 'tidegate_shed_basis_points{instance="s1",class="payroll/eu",group="edge-de"}', values: '0x80' }
      - { series: 'tidegate_vantage_report_age_milliseconds{instance="s1",vantage="aws-1"}', values: '400x80' }
      - { series: 'tidegate_vantage_report_age_milliseconds{instance="s1",vantage="aws-2"}', values: '900x80' }
      - { series: 'tidegate_prober_self_doubt{instance="p1"}', values: '0x80' }
      - { series: 'tidegate_gossip_dropped_total{instance="p1",reason="forged"}', values: '0x80' }
      - { series: 'tidegate_alarms{instance="s1",kind="doubt"}', values: '0x80' }
      - { series: 'tidegate_gossip_cut_members{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_provider_api_trouble{instance="s1",provider="aws"}', values: '0x80' }
      - { series: 'tidegate_detection_seconds_count{instance="s1",kind="region",found="down",by="probers"}', values: '0x12 2x80' }
      - { series: 'tidegate_detection_seconds_bucket{instance="s1",kind="region",found="down",by="probers",le="2"}', values: '0x12 2x80' }
      - { series: 'tidegate_detection_seconds_bucket{instance="s1",kind="region",found="down",by="probers",le="3"}', values: '0x12 2x80' }
      - { series: 'tidegate_prober_self_doubt_seconds_total{instance="p1"}', values: '12x80' }
      - { series: 'tidegate_edges_behind{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_nacks_total{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_rollouts_total{instance="s1",outcome="taken"}', values: '0x12 1x80' }
      - { series: 'tidegate_rollouts_total{instance="s1",outcome="rolled_back"}', values: '0x80' }
      - { series: 'tidegate_edges_connected{instance="s1"}', values: '3x80' }
      - { series: 'tidegate_edge_ads_connected{instance="e1"}', values: '1x80' }
      - { series: 'tidegate_edge_last_known_good_errors_total{instance="e1"}', values: '0x80' }
    alert_rule_test:
      - eval_time: 5m
        alertname: TidegateServerSilent
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateNoServer
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateAlertmanagerSilent
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateCertificateEnds
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateCertificateEndsNow
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateCertificateRefused
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateStoreNotWell
        exp_alerts: []
      - eval_time: 12m
        alertname: TidegateStoreFilling
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateStoreAway
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateGlobalStoreUnreachable
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateCellSilent
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateNotEnforced
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateQuotaLent
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateDrainConflict
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateCellNotActive
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateServerUnheard
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateGenerationsApart
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateClocksApart
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateVersionsMixed
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateJournalDropped
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegatePublishFailed
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegatePlanRefused
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateAutomationOff
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateSafetyAutomationOff
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateOverrideEndsSoon
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegatePlacesUnresolved
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateSeriesDropped
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateProviderDown
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateRegionDown
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateAllDown
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateNoPlace
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateClusterUnreachable
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateWorkloadProblem
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateForbiddenPods
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateDoubt
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateShedding
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateLongUnknown
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateVantageSilent
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateHalfOfVantagesSilent
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateProberDoubtsItself
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateGossipForged
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateProberCutOff
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateGossipCut
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegatePathFailing
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateRegionUnreachable
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegatePlaceFailing
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegatePlaceGray
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateProblemFollowed
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateProviderApiTrouble
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateDetectionSlow
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateProberDoubtedLong
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateEdgesBehind
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateNack
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateConfigRolledBack
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateNoEdges
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateEdgeAlone
        exp_alerts: []
      - eval_time: 5m
        alertname: TidegateEdgeStateNotKept
        exp_alerts: []
  - name: TidegateServerSilent fires
    interval: 5s
    input_series:
      - { series: 'tidegate_last_cycle_timestamp_seconds{instance="s1"}', values: '0x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateServerSilent
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: 's1 has run no cycle for 3m 0s'
              description: 'This server is making no decisions. Proxies keep their current configuration.'
              runbook: 'docs/runbooks/control-plane-dead.md'
  - name: TidegateNoServer fires
    interval: 5s
    input_series:
      - { series: 'up{instance="s1"}', values: '0x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateNoServer
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: 'No Tidegate server is being scraped'
              description: 'No decisions are being made. Proxies keep their current configuration.'
              runbook: 'docs/runbooks/control-plane-dead.md'
  - name: TidegateNoDriver fires
    interval: 5s
    input_series:
      - { series: 'tidegate_drives{instance="s1"}', values: '1x4 0x80' }
      - { series: 'tidegate_drives{instance="s2"}', values: '0x80' }
    alert_rule_test:
      - eval_time: 15s
        alertname: TidegateNoDriver
        exp_alerts: []
      - eval_time: 1m
        alertname: TidegateNoDriver
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: 'No Tidegate server is the leader'
              description: 'The committed plan is still served, but no decisions are being made. Another server should have taken over by now.'
              runbook: 'docs/runbooks/no-driver.md'
  - name: TidegateServerUnheard fires
    interval: 5s
    input_series:
      - { series: 'tidegate_servers_unheard{instance="s1"}', values: '0x4 1x80' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateServerUnheard
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 's1 cannot reach 1 other servers'
              description: 'This server gets no load reports from their proxies, so drains wait for the full grace period.'
              runbook: 'docs/runbooks/server-unheard.md'
  - name: TidegateGenerationsApart fires
    interval: 5s
    input_series:
      - { series: 'tidegate_server_generations_apart_milliseconds{instance="s1"}', values: '0x4 1000+5000x80' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateGenerationsApart
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: 'Another server serves a different generation from s1'
              description: 'Some proxies have an older plan. After an outage, they may keep sending requests to the failed region.'
              runbook: 'docs/runbooks/server-unheard.md'
  - name: TidegateClocksApart fires
    interval: 5s
    input_series:
      - { series: 'tidegate_clocks_apart_milliseconds{instance="s1"}', values: '0x4 812x80' }
    alert_rule_test:
      - eval_time: 2m
        alertname: TidegateClocksApart
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 'Clock skew between two servers or probers is 812 ms'
              description: 'Run `tidegate check` to see which clocks differ. Freeze windows and the expiry of drains and pauses follow the leader''s clock.'
              runbook: 'docs/runbooks/clock-skew.md'
  - name: TidegateVersionsMixed fires
    interval: 5s
    input_series:
      - { series: 'tidegate_versions{instance="s1"}', values: '1x4 2x800' }
    alert_rule_test:
      - eval_time: 65m
        alertname: TidegateVersionsMixed
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 'Programs run 2 versions, according to s1'
              description: 'An upgrade is unfinished, or has missed a program. `tidegate status` names it.'
              runbook: 'docs/runbooks/mixed-versions.md'
  - name: TidegateAlertmanagerSilent fires
    interval: 5s
    input_series:
      - { series: 'tidegate_alertmanagers_failing{instance="s1"}', values: '0x4 1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateAlertmanagerSilent
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: '1 Alertmanagers are not accepting alerts from s1'
              description: 'If Prometheus fails too, these Alertmanagers will not page for an outage.'
              runbook: 'docs/runbooks/paging.md'
  - name: TidegateStoreNotWell fires where the store is full, TidegateStoreAway where it does not answer
    interval: 5s
    input_series:
      - { series: 'tidegate_store_well{instance="s1"}', values: '1x4 0x80' }
      - { series: 'tidegate_store_away{instance="s1"}', values: '0x84' }
      - { series: 'tidegate_store_well{instance="s2"}', values: '1x4 0x80' }
      - { series: 'tidegate_store_away{instance="s2"}', values: '0x4 1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateStoreNotWell
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: 'The store of s1 rejects writes'
              description: 'Moves away from outages are still recorded until the reserved space on disk or in etcd runs out. After that, no decisions are made.'
              runbook: 'docs/runbooks/store-full.md'
      - eval_time: 3m
        alertname: TidegateStoreAway
        exp_alerts:
          - exp_labels: { instance: "s2", severity: "page" }
            exp_annotations:
              summary: 'The store of s2 is unavailable'
              description: 'This server makes no decisions, not even to leave a failed region. Proxies keep their configuration. Another server leads if it can reach the store.'
              runbook: 'docs/runbooks/store-away.md'
  - name: TidegateGlobalStoreUnreachable fires for the server that cannot use it
    interval: 5s
    input_series:
      - { series: 'tidegate_global_store_unreachable{instance="s1"}', values: '0x20' }
      - { series: 'tidegate_global_store_unreachable{instance="s2"}', values: '0x4 1x16' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateGlobalStoreUnreachable
        exp_alerts:
          - exp_labels: { instance: "s2", severity: "page" }
            exp_annotations:
              summary: 's2 cannot use the global store'
              description: 'This server cannot fail over a database or, with cells, change the configuration or move workers. Traffic failover is not affected.'
              runbook: 'docs/runbooks/global-store-unreachable.md'
  - name: each problem of cells fires its own alert, after its delay
    interval: 5s
    input_series:
      - { series: 'tidegate_cell_problems{instance="s1",kind="silent"}', values: '1x20' }
      - { series: 'tidegate_cell_problems{instance="s1",kind="not_enforced"}', values: '1x20' }
      - { series: 'tidegate_cell_problems{instance="s1",kind="quota_lent"}', values: '1x20' }
      - { series: 'tidegate_cell_problems{instance="s1",kind="drain_conflict"}', values: '1x20' }
      - { series: 'tidegate_cell_problems{instance="s1",kind="not_active"}', values: '1x20' }
    alert_rule_test:
      - eval_time: 5s
        alertname: TidegateCellSilent
        exp_alerts: []
      - eval_time: 10s
        alertname: TidegateCellSilent
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "silent", severity: "page" }
            exp_annotations:
              summary: 's1 gets no reports from another cell'
              description: 'That cell is cut off or down. Its proxies keep their routes and its quota stays reserved. No change is enforced everywhere until it returns or is evicted.'
              runbook: 'docs/runbooks/cell-silent.md'
      - eval_time: 25s
        alertname: TidegateNotEnforced
        exp_alerts: []
      - eval_time: 30s
        alertname: TidegateNotEnforced
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "not_enforced", severity: "page" }
            exp_annotations:
              summary: 's1 has a revision or deny that not every cell has confirmed'
              description: 'Proxies of the other cells may still send traffic to a country that is now forbidden.'
              runbook: 'docs/runbooks/not-enforced.md'
      - eval_time: 25s
        alertname: TidegateQuotaLent
        exp_alerts: []
      - eval_time: 30s
        alertname: TidegateQuotaLent
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "quota_lent", severity: "ticket" }
            exp_annotations:
              summary: 's1 reports quotas above the safe utilisation of a region'
              description: 'A silent cell holds quota, so the region''s owner has lent the margin up to full capacity.'
              runbook: 'docs/runbooks/quota-lent.md'
      - eval_time: 10s
        alertname: TidegateDrainConflict
        exp_alerts: []
      - eval_time: 15s
        alertname: TidegateDrainConflict
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "drain_conflict", severity: "page" }
            exp_annotations:
              summary: 's1 has drains that together leave a class no region'
              description: 'Drains from different cells conflict, so traffic stays in a drained region.'
              runbook: 'docs/runbooks/drain-conflict.md'
      - eval_time: 25s
        alertname: TidegateCellNotActive
        exp_alerts: []
      - eval_time: 30s
        alertname: TidegateCellNotActive
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "not_active", severity: "page" }
            exp_annotations:
              summary: 'The cell of s1 is not active'
              description: 'This cell is joining, was removed, or cannot use the committed configuration. Its proxies may get no new routes.'
              runbook: 'docs/runbooks/cell-not-active.md'
  - name: TidegateStoreFilling fires long before an etcd is full
    interval: 1m
    input_series:
      - { series: 'tidegate_store_file_bytes{instance="s1"}', values: '750x20' }
      - { series: 'tidegate_store_quota_bytes{instance="s1"}', values: '1000x20' }
    alert_rule_test:
      - eval_time: 9m
        alertname: TidegateStoreFilling
        exp_alerts: []
      - eval_time: 11m
        alertname: TidegateStoreFilling
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 'The etcd used by s1 is at 75% of its quota'
              description: 'From 85% of the quota, only safety moves, such as leaving a failed region, are recorded. Check that retention is on and that etcd compacts.'
              runbook: 'docs/runbooks/store-full.md'
  - name: TidegateRetentionFailing fires for a lasting failure only
    interval: 1m
    input_series:
      - { series: 'tidegate_retention_failing{instance="s1"}', values: '1x20' }
      - { series: 'tidegate_retention_failing{instance="s2"}', values: '1x5 0 1x14' }
    alert_rule_test:
      - eval_time: 16m
        alertname: TidegateRetentionFailing
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 's1 cannot archive or prune history'
              description: 'Nothing is pruned, so the store grows until this is fixed. Failover still works. `tidegate check` on that server shows the cause.'
              runbook: 'docs/runbooks/archive.md'
  # Test time starts at 0, so a week earlier is -604800.
  - name: TidegateBackupOld fires when no server was asked for one for a week
    interval: 1m
    input_series:
      - { series: 'tidegate_last_backup_seconds{instance="s1"}', values: '-700000x90' }
      - { series: 'tidegate_last_backup_seconds{instance="s2"}', values: '-900000x90' }
    alert_rule_test:
      - eval_time: 50m
        alertname: TidegateBackupOld
        exp_alerts: []
      - eval_time: 65m
        alertname: TidegateBackupOld
        exp_alerts:
          - exp_labels: { severity: "ticket" }
            exp_annotations:
              summary: 'No backup of the store was taken in the last 7 days'
              description: 'A lost store can only be restored to the last backup. `tidegate store backup FILE` takes one while the servers run.'
              runbook: 'docs/runbooks/restore.md'
  - name: TidegateBackupOld is quiet though the server that was asked has forgotten it with a restart
    interval: 1m
    input_series:
      - { series: 'tidegate_last_backup_seconds{instance="s1"}', values: '-1000x2 -700000x90' }
    alert_rule_test:
      - eval_time: 80m
        alertname: TidegateBackupOld
        exp_alerts: []
  - name: TidegateJournalDropped fires
    interval: 5s
    input_series:
      - { series: 'tidegate_journal_entries_dropped_total{instance="s1"}', values: '0x12 6x80' }
    alert_rule_test:
      - eval_time: 10m
        alertname: TidegateJournalDropped
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 's1 dropped 6 journal entries'
              description: 'The journal has a gap. Decisions still replay, but some events are missing.'
              runbook: 'docs/runbooks/store-full.md'
  - name: TidegatePublishFailed fires
    interval: 5s
    input_series:
      - { series: 'tidegate_publish_failures_total{instance="s1"}', values: '0x12 1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegatePublishFailed
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: 's1 committed a plan that it could not publish'
              description: 'Proxies keep the previous plan. The log names the cause and the resource.'
              runbook: 'docs/runbooks/publish-failed.md'
  - name: TidegatePlanRefused fires
    interval: 5s
    input_series:
      - { series: 'tidegate_alarms{instance="s1",kind="plan_refused"}', values: '1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegatePlanRefused
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "plan_refused", severity: "page" }
            exp_annotations:
              summary: 's1 rejected a plan'
              description: 'The plan failed its independent check, or the store did not persist the plan. The previous plan stays active.'
              runbook: 'docs/runbooks/plan-refused.md'
  - name: TidegateAutomationOff fires
    interval: 5s
    input_series:
      - { series: 'tidegate_automation_on{instance="s1",kind="economic"}', values: '0x400' }
    alert_rule_test:
      - eval_time: 31m
        alertname: TidegateAutomationOff
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "economic", severity: "ticket" }
            exp_annotations:
              summary: 'Automation of economic moves is paused on s1'
              description: 'While safety moves are paused, an outage moves no traffic.'
              runbook: 'docs/runbooks/automation-off.md'
  - name: TidegateSafetyAutomationOff fires
    interval: 5s
    input_series:
      - { series: 'tidegate_automation_on{instance="s1",kind="safety"}', values: '0x400' }
    alert_rule_test:
      - eval_time: 6m
        alertname: TidegateSafetyAutomationOff
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "safety", severity: "page" }
            exp_annotations:
              summary: 'Safety moves are paused on s1'
              description: 'An outage moves no traffic until an operator runs `tidegate automation resume --reason "..."`.'
              runbook: 'docs/runbooks/automation-off.md'
  - name: TidegateOverrideEndsSoon fires 15 minutes before, not earlier, and not after
    interval: 1m
    input_series:
      - { series: 'tidegate_override_ends_timestamp_seconds{instance="s1",kind="drain"}', values: '3600x90' }
      - { series: 'tidegate_override_ends_timestamp_seconds{instance="s1",kind="safety_pause"}', values: '0x90' }
    alert_rule_test:
      - eval_time: 44m
        alertname: TidegateOverrideEndsSoon
        exp_alerts: []
      - eval_time: 46m
        alertname: TidegateOverrideEndsSoon
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "drain", severity: "ticket" }
            exp_annotations:
              summary: 'drain on s1 expires in 14m 0s'
              description: 'The moves that this override blocks will resume. The operator who set it may no longer be watching.'
              runbook: 'docs/runbooks/override-ends.md'
      - eval_time: 61m
        alertname: TidegateOverrideEndsSoon
        exp_alerts: []
  - name: TidegatePlacesUnresolved fires
    interval: 5s
    input_series:
      - { series: 'tidegate_places_unresolved{instance="s1"}', values: '2x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegatePlacesUnresolved
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: '2 service regions have no address on s1'
              description: 'None of their host names has ever resolved. Requests sent there fail.'
              runbook: 'docs/runbooks/publish-failed.md'
  - name: TidegateConfigurationFault fires
    interval: 5s
    input_series:
      - { series: 'tidegate_configuration_faults{instance="s1"}', values: '0x24 1x56' }
    alert_rule_test:
      - eval_time: 90s
        alertname: TidegateConfigurationFault
      - eval_time: 4m
        alertname: TidegateConfigurationFault
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 's1 runs a configuration that has a fault'
              description: 'It keeps serving, but only a narrowing of residency can be applied without the fix. `tidegate status` names the fix.'
              runbook: 'docs/runbooks/bad-rollout.md'
  - name: TidegateDatabaseAbroad fires
    interval: 5s
    input_series:
      - { series: 'tidegate_databases_abroad{instance="s1"}', values: '0x24 1x56' }
    alert_rule_test:
      - eval_time: 90s
        alertname: TidegateDatabaseAbroad
      - eval_time: 4m
        alertname: TidegateDatabaseAbroad
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: 'A database is in use in a forbidden country, says s1'
              description: 'A member there cannot leave, or waits for an admin. `tidegate evacuation show residency` says why.'
              runbook: 'docs/runbooks/evacuation.md'
  - name: TidegateEvacuationOpen fires
    interval: 5s
    input_series:
      - { series: 'tidegate_evacuation_open{instance="s1"}', values: '0x24 1x56' }
    alert_rule_test:
      - eval_time: 90s
        alertname: TidegateEvacuationOpen
      - eval_time: 4m
        alertname: TidegateEvacuationOpen
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 'Data may remain in a forbidden country, says s1'
              description: 'The residency report cannot say `within` until it is gone. `tidegate evacuation show residency` lists it.'
              runbook: 'docs/runbooks/evacuation.md'
  - name: TidegateAddressRefused fires
    interval: 5s
    input_series:
      - { series: 'tidegate_addresses_refused{instance="s1"}', values: '0x24 1x56' }
    alert_rule_test:
      - eval_time: 90s
        alertname: TidegateAddressRefused
      - eval_time: 4m
        alertname: TidegateAddressRefused
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: 's1 refuses endpoint addresses that may be in another country'
              description: 'A host name or a pod has an address outside its region. That address gets no requests.'
              runbook: 'docs/runbooks/publish-failed.md'
  - name: TidegatePlanRefused fires on its counter
    interval: 5s
    input_series:
      - { series: 'tidegate_plans_refused_total{instance="s1"}', values: '0x12 1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegatePlanRefused
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: 's1 rejected a plan'
              description: 'The plan failed its independent check, or the store did not persist the plan. The previous plan stays active.'
              runbook: 'docs/runbooks/plan-refused.md'
  - name: TidegateSeriesDropped fires
    interval: 5s
    input_series:
      - { series: 'tidegate_series_dropped{instance="s1"}', values: '7x400' }
    alert_rule_test:
      - eval_time: 11m
        alertname: TidegateSeriesDropped
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 's1 omits 7 series: too many classes, groups and regions'
              description: 'Some traffic shares are missing from the metrics. `tidegate splits` shows all of them.'
              runbook: 'docs/operations.md'
  - name: TidegateProviderDown fires
    interval: 5s
    input_series:
      - { series: 'tidegate_provider_down{instance="s1",provider="aws"}', values: '1x80' }
      - { series: 'tidegate_provider_down{instance="s1",provider="gcp"}', values: '0x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateProviderDown
        exp_alerts:
          - exp_labels: { instance: "s1", provider: "aws", severity: "page" }
            exp_annotations:
              summary: 'aws is down'
              description: 'Unless Tidegate only observes, its traffic has moved as far as other permitted regions have capacity.'
              runbook: 'docs/runbooks/provider-down.md'
  - name: TidegateRegionDown fires
    interval: 5s
    input_series:
      - { series: 'tidegate_region_down{instance="s1",region="gcp/us-east4"}', values: '1x80' }
      - { series: 'tidegate_region_down{instance="s1",region="aws/us-east-1"}', values: '0x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateRegionDown
        exp_alerts:
          - exp_labels: { instance: "s1", provider: "gcp", region: "gcp/us-east4", severity: "page" }
            exp_annotations:
              summary: 'gcp/us-east4 is down'
              description: 'Unless Tidegate only observes, its traffic has moved as far as other permitted regions have capacity.'
              runbook: 'docs/runbooks/region-down.md'
  - name: TidegateAllDown fires
    interval: 5s
    input_series:
      - { series: 'tidegate_alarms{instance="s1",kind="all_down"}', values: '2x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateAllDown
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "all_down", severity: "page" }
            exp_annotations:
              summary: 'Every permitted region of 2 classes is down or unknown'
              description: 'The previous weights stay active. Suspect the health check first.'
              runbook: 'docs/runbooks/all-down.md'
  - name: TidegateNoPlace fires
    interval: 5s
    input_series:
      - { series: 'tidegate_alarms{instance="s1",kind="no_place"}', values: '2x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateNoPlace
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "no_place", severity: "page" }
            exp_annotations:
              summary: '2 classes have no permitted region'
              description: 'Their requests get 503.'
              runbook: 'docs/runbooks/no-place.md'
  - name: TidegateClusterUnreachable fires
    interval: 5s
    input_series:
      - { series: 'tidegate_cluster_api_age_milliseconds{instance="s1",cluster="nl"}', values: '20000x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateClusterUnreachable
        exp_alerts:
          - exp_labels: { instance: "s1", cluster: "nl", severity: "ticket" }
            exp_annotations:
              summary: 'Cluster nl is not reporting'
              description: "Its traffic and replicas are left as they are. It cannot start pods for an outage elsewhere."
              runbook: 'docs/runbooks/cluster-unreachable.md'
  - name: TidegateWorkloadProblem fires
    interval: 5s
    input_series:
      - { series: 'tidegate_workload_problems{instance="s1",workload="payroll/eu",cluster="nl",kind="quota"}', values: '1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateWorkloadProblem
        exp_alerts:
          - exp_labels: { instance: "s1", workload: "payroll/eu", cluster: "nl", kind: "quota", severity: "ticket" }
            exp_annotations:
              summary: 'payroll/eu has a problem in nl: quota'
              description: "The workload may not get the pods that it needs there."
              runbook: 'docs/runbooks/workload-problem.md'
  - name: TidegateForbiddenPods fires
    interval: 5s
    input_series:
      - { series: 'tidegate_workload_problems{instance="s1",workload="payroll/eu",cluster="be",kind="forbidden"}', values: '1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateForbiddenPods
        exp_alerts:
          - exp_labels: { instance: "s1", workload: "payroll/eu", cluster: "be", kind: "forbidden", severity: "page" }
            exp_annotations:
              summary: 'payroll/eu has pods in be, which residency forbids'
              description: 'They may read the class''s data directly. A gateway in front of a ready one gets no requests for the workload.'
              runbook: 'docs/runbooks/forbidden-pods.md'
  - name: TidegateDoubt fires
    interval: 5s
    input_series:
      - { series: 'tidegate_alarms{instance="s1",kind="doubt"}', values: '2x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateDoubt
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "doubt", severity: "page" }
            exp_annotations:
              summary: 'The probers disagree about more than half of 2 services'
              description: 'No weight moves until they agree. Traffic may be failing.'
              runbook: 'docs/runbooks/doubt.md'
  - name: TidegateLongUnknown fires
    interval: 5s
    input_series:
      - { series: 'tidegate_alarms{instance="s1",kind="long_unknown"}', values: '2x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateLongUnknown
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "long_unknown", severity: "page" }
            exp_annotations:
              summary: '2 regions have been unknown for too long'
              description: 'Too few probers report on them, so their weights do not change. An outage there would go undetected.'
              runbook: 'docs/runbooks/long-unknown.md'
  - name: TidegateShedding fires
    interval: 5s
    input_series:
      - { series: 'tidegate_shed_basis_points{instance="s1",class="payroll/open",group="edge-de"}', values: '1200x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateShedding
        exp_alerts:
          - exp_labels: { instance: "s1", class: "payroll/open", group: "edge-de", severity: "page" }
            exp_annotations:
              summary: 'payroll/open at edge-de sheds 1200 basis points'
              description: 'The remaining regions cannot take all the load within their limits.'
              runbook: 'docs/runbooks/shedding.md'
  - name: TidegateVantageSilent fires
    interval: 5s
    input_series:
      - { series: 'tidegate_vantage_report_age_milliseconds{instance="s1",vantage="aws-1"}', values: '-1x80' }
      - { series: 'tidegate_vantage_report_age_milliseconds{instance="s1",vantage="aws-2"}', values: '10x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateVantageSilent
        exp_alerts:
          - exp_labels: { instance: "s1", vantage: "aws-1", severity: "ticket" }
            exp_annotations:
              summary: 'No fresh report from vantage aws-1 on s1'
              description: 'This prober does not vote. `tidegate config check DIR` shows how many probers can be silent before an outage goes undetected.'
              runbook: 'docs/runbooks/prober-not-eligible.md'
  - name: TidegateHalfOfVantagesSilent fires
    interval: 5s
    input_series:
      - { series: 'tidegate_vantage_report_age_milliseconds{instance="s1",vantage="v0"}', values: '-1x80' }
      - { series: 'tidegate_vantage_report_age_milliseconds{instance="s1",vantage="v1"}', values: '60000x80' }
      - { series: 'tidegate_vantage_report_age_milliseconds{instance="s1",vantage="v2"}', values: '100x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateHalfOfVantagesSilent
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: '2 vantages are silent at s1: more than half'
              description: 'The health of most regions becomes unknown. Weights do not change, and an outage would go undetected.'
              runbook: 'docs/runbooks/prober-not-eligible.md'
  - name: TidegateProberDoubtsItself fires
    interval: 5s
    input_series:
      - { series: 'tidegate_prober_self_doubt{instance="p1"}', values: '1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateProberDoubtsItself
        exp_alerts:
          - exp_labels: { instance: "p1", severity: "ticket" }
            exp_annotations:
              summary: 'Prober p1 has poor local health'
              description: 'It reaches too few of the reference hosts that test its network, or its host stalls intermittently. It does not vote.'
              runbook: 'docs/runbooks/prober-not-eligible.md'
  - name: TidegateGossipDeaf fires for many datagrams, and not for a few
    interval: 5s
    input_series:
      - { series: 'tidegate_gossip_dropped_total{instance="p1",reason="unknown_member"}', values: '0+2x360' }
      - { series: 'tidegate_gossip_dropped_total{instance="p2",reason="unknown_member"}', values: '0x60 20x300' }
    alert_rule_test:
      - eval_time: 25m
        alertname: TidegateGossipDeaf
        exp_alerts:
          - exp_labels: { instance: "p1", reason: "unknown_member", severity: "ticket" }
            exp_annotations:
              summary: 'p1 dropped 240 datagrams from members: unknown_member'
              description: 'It does not know the members that they name, so it ignores them.'
              runbook: 'docs/runbooks/prober-not-eligible.md'
  - name: TidegateProberCertificateEnds fires three weeks before
    interval: 1m
    input_series:
      - { series: 'tidegate_vantage_certificate_ends_timestamp_seconds{instance="s1",vantage="aws-1"}', values: '864000x20' }
      - { series: 'tidegate_vantage_certificate_ends_timestamp_seconds{instance="s1",vantage="gcp-1"}', values: '2592000x20' }
    alert_rule_test:
      - eval_time: 10m
        alertname: TidegateProberCertificateEnds
        exp_alerts:
          - exp_labels: { vantage: "aws-1", severity: "ticket" }
            exp_annotations:
              summary: 'The certificate of the prober aws-1 expires within three weeks'
              description: 'If the servers require signed reports, its vote ends then.'
              runbook: 'docs/runbooks/certificates.md'
  - name: TidegateReportsUnsigned fires only where signatures are required
    interval: 1m
    input_series:
      - { series: 'tidegate_signed_reports_required{instance="s1"}', values: '1x20' }
      - { series: 'tidegate_vantage_signed{instance="s1",vantage="aws-1"}', values: '0x20' }
      - { series: 'tidegate_vantage_signed{instance="s1",vantage="gcp-1"}', values: '1x20' }
      - { series: 'tidegate_signed_reports_required{instance="s2"}', values: '0x20' }
      - { series: 'tidegate_vantage_signed{instance="s2",vantage="aws-1"}', values: '0x20' }
    alert_rule_test:
      - eval_time: 10m
        alertname: TidegateReportsUnsigned
        exp_alerts:
          - exp_labels: { instance: "s1", vantage: "aws-1", severity: "ticket" }
            exp_annotations:
              summary: 's1 gets no valid signature from the prober aws-1'
              description: 'Its reports arrive, but it has no vote.'
              runbook: 'docs/runbooks/certificates.md'
  - name: TidegateSweepMissing fires, but not for a stream that reconnects
    interval: 1m
    input_series:
      - { series: 'tidegate_vantage_sweep_missing{instance="s1",vantage="aws-1"}', values: '1x20' }
      - { series: 'tidegate_vantage_sweep_missing{instance="s1",vantage="gcp-1"}', values: '0x9 1 0x9' }
    alert_rule_test:
      - eval_time: 10m
        alertname: TidegateSweepMissing
        exp_alerts:
          - exp_labels: { instance: "s1", vantage: "aws-1", severity: "ticket" }
            exp_annotations:
              summary: 's1 gets no sweep from the prober aws-1'
              description: 'Its votes on endpoints outside the sample are missing. Without enough of them, dead endpoints stay in use.'
              runbook: 'docs/runbooks/prober-not-eligible.md'
  - name: TidegateGossipForged fires
    interval: 5s
    input_series:
      - { series: 'tidegate_gossip_dropped_total{instance="p1",reason="forged"}', values: '0+50x120' }
    alert_rule_test:
      - eval_time: 10m
        alertname: TidegateGossipForged
        exp_alerts:
          - exp_labels: { instance: "p1", severity: "ticket" }
            exp_annotations:
              summary: 'p1 dropped 6k untrusted datagrams'
              description: 'Some members do not have a new key yet, or an unauthenticated peer is sending to the port.'
              runbook: 'docs/runbooks/keyring.md'
  - name: certificates that end are told of, first by day and then at night too
    interval: 1m
    input_series:
      - { series: 'tidegate_certificate_ends_timestamp_seconds{instance="s1",of="own"}', values: '864000x20' }
      - { series: 'tidegate_certificate_ends_timestamp_seconds{instance="p1",of="own"}', values: '172800x20' }
    alert_rule_test:
      - eval_time: 10m
        alertname: TidegateCertificateEnds
        exp_alerts:
          - exp_labels: { instance: "s1", of: "own", severity: "ticket" }
            exp_annotations:
              summary: 'A certificate of s1 (own) expires within three weeks'
              description: 'After it expires, new connections fail. Existing connections stay open.'
              runbook: 'docs/runbooks/certificates.md'
          - exp_labels: { instance: "p1", of: "own", severity: "ticket" }
            exp_annotations:
              summary: 'A certificate of p1 (own) expires within three weeks'
              description: 'After it expires, new connections fail. Existing connections stay open.'
              runbook: 'docs/runbooks/certificates.md'
      - eval_time: 10m
        alertname: TidegateCertificateEndsNow
        exp_alerts:
          - exp_labels: { instance: "p1", of: "own", severity: "page" }
            exp_annotations:
              summary: 'A certificate of p1 (own) expires within three days, or has expired'
              description: 'After it expires, new connections fail. Existing connections stay open.'
              runbook: 'docs/runbooks/certificates.md'
  - name: a lasting failure of readiness fires, and a short one does not
    interval: 1m
    input_series:
      - { series: 'tidegate_store_members_down{instance="s1"}', values: '1 0 0 0 0 1x10' }
      - { series: 'tidegate_loss_protection{instance="s1",location="aws",protection="unprotected"}', values: '1x15' }
      - { series: 'tidegate_drives{instance="s1"}', values: '1x15' }
      - { series: 'tidegate_drives{instance="s2"}', values: '0x15' }
      - { series: 'tidegate_loss_protection{instance="s2",location="gcp",protection="unprotected"}', values: '1x15' }
      - { series: 'tidegate_loss_protection{instance="s1",location="gcp",protection="unprotected"}', values: '0x15' }
    alert_rule_test:
      - eval_time: 4m
        alertname: TidegateStoreMemberDown
        exp_alerts: []
      - eval_time: 10m
        alertname: TidegateStoreMemberDown
        exp_alerts:
          - exp_labels: { severity: "ticket" }
            exp_annotations:
              summary: 'A member of the store is dead or cannot be used'
              description: 'The store has less redundancy than declared, and may not survive the loss of a provider. `tidegate check` names the member.'
              runbook: 'docs/runbooks/store-member-down.md'
      - eval_time: 10m
        alertname: TidegateLossUnprotected
        exp_alerts:
          - exp_labels: { location: "aws", severity: "ticket" }
            exp_annotations:
              summary: 'The fleet would not survive the loss of aws'
              description: 'The failover would not work. `tidegate readiness` names each failed prerequisite and its fix.'
              runbook: 'docs/runbooks/not-protected.md'
  - name: TidegateLossUnverified counts only the leader
    interval: 1m
    input_series:
      - { series: 'tidegate_drives{instance="s1"}', values: '1x65' }
      - { series: 'tidegate_drives{instance="s2"}', values: '0x65' }
      - { series: 'tidegate_loss_protection{instance="s1",location="aws",protection="unverified"}', values: '1x65' }
      - { series: 'tidegate_loss_protection{instance="s1",location="gcp",protection="unverified"}', values: '0x65' }
      - { series: 'tidegate_loss_protection{instance="s2",location="gcp",protection="unverified"}', values: '1x65' }
    alert_rule_test:
      - eval_time: 62m
        alertname: TidegateLossUnverified
        exp_alerts:
          - exp_labels: { location: "aws", severity: "ticket" }
            exp_annotations:
              summary: 'The protection against the loss of aws is unverified'
              description: 'The failover may work, but a prerequisite cannot be checked. `tidegate readiness` says which, and why.'
              runbook: 'docs/runbooks/not-protected.md'
  - name: TidegateCertificateRefused fires
    interval: 5s
    input_series:
      - { series: 'tidegate_certificate_files_refused{instance="s1"}', values: '1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateCertificateRefused
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 's1 rejected its certificate files'
              description: 'It keeps using the previous certificates, if any. Its log names the file and the fix.'
              runbook: 'docs/runbooks/certificates.md'
  - name: TidegateKeyringRefused fires
    interval: 5s
    input_series:
      - { series: 'tidegate_gossip_keyrings_total{instance="p1",outcome="refused"}', values: '0x60 1x60' }
    alert_rule_test:
      - eval_time: 4m
        alertname: TidegateKeyringRefused
        exp_alerts: []
      - eval_time: 10m
        alertname: TidegateKeyringRefused
        exp_alerts:
          - exp_labels: { instance: "p1", outcome: "refused", severity: "ticket" }
            exp_annotations:
              summary: 'p1 rejected a changed keyring file'
              description: 'It keeps using the previous keys. Its log shows what is wrong with the file.'
              runbook: 'docs/runbooks/keyring.md'
  - name: TidegateEdgesBehind fires
    interval: 5s
    input_series:
      - { series: 'tidegate_edges_behind{instance="s1"}', values: '2x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateEdgesBehind
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: '2 edges have not acknowledged the committed plan'
              description: 'These proxies have an older plan. After an outage, they may keep sending requests to the failed region.'
              runbook: 'docs/runbooks/nack.md'
  - name: TidegateNack fires
    interval: 5s
    input_series:
      - { series: 'tidegate_nacks_total{instance="s1"}', values: '0x12 2x120' }
    alert_rule_test:
      - eval_time: 10m
        alertname: TidegateNack
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: 'Edges rejected 2 updates from s1'
              description: 'The last good resources stay active. `tidegate edges` shows each edge''s error.'
              runbook: 'docs/runbooks/nack.md'
  - name: TidegateConfigRolledBack fires
    interval: 5s
    input_series:
      - { series: 'tidegate_rollouts_total{instance="s1",outcome="rolled_back"}', values: '0x12 1x120' }
    alert_rule_test:
      - eval_time: 10m
        alertname: TidegateConfigRolledBack
        exp_alerts:
          - exp_labels: { instance: "s1", outcome: "rolled_back", severity: "ticket" }
            exp_annotations:
              summary: 'A configuration was rolled back on its canary edge'
              description: 'Only that one proxy received it. `tidegate config history` shows the reason.'
              runbook: 'docs/runbooks/bad-rollout.md'
  - name: TidegateNoEdges fires
    interval: 5s
    input_series:
      - { series: 'tidegate_edges_connected{instance="s1"}', values: '0x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateNoEdges
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: 'No edge is connected to any server'
              description: 'New plans are not reaching any proxy.'
              runbook: 'docs/runbooks/control-plane-dead.md'
  - name: an observing fleet needs neither proxies nor protection
    interval: 5s
    input_series:
      - { series: 'tidegate_observing{instance="s1"}', values: '1x80' }
      - { series: 'tidegate_drives{instance="s1"}', values: '1x80' }
      - { series: 'tidegate_edges_connected{instance="s1"}', values: '0x80' }
      - { series: 'tidegate_loss_protection{instance="s1",location="aws",protection="unprotected"}', values: '1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateNoEdges
        exp_alerts: []
      - eval_time: 3m
        alertname: TidegateLossUnprotected
        exp_alerts: []
  - name: TidegateEdgeAlone fires
    interval: 5s
    input_series:
      - { series: 'tidegate_edge_ads_connected{instance="e1"}', values: '0x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateEdgeAlone
        exp_alerts:
          - exp_labels: { instance: "e1", severity: "page" }
            exp_annotations:
              summary: 'The edge e1 has no control plane'
              description: 'It keeps serving the last known good state.'
              runbook: 'docs/runbooks/control-plane-dead.md'
  - name: TidegateEdgeStateNotKept fires
    interval: 5s
    input_series:
      - { series: 'tidegate_edge_last_known_good_errors_total{instance="e1"}', values: '0x12 1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateEdgeStateNotKept
        exp_alerts:
          - exp_labels: { instance: "e1", severity: "ticket" }
            exp_annotations:
              summary: 'The edge e1 cannot write its last known good state'
              description: 'If it restarts without a server, it will have an older state or none.'
              runbook: 'docs/runbooks/control-plane-dead.md'
  - name: TidegateProberCutOff fires
    interval: 5s
    input_series:
      - { series: 'tidegate_alarms{instance="s1",kind="cut_off"}', values: '2x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateProberCutOff
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "cut_off", severity: "ticket" }
            exp_annotations:
              summary: '2 probers are cut off, according to s1'
              description: 'They contradict all other probers, or reach no reference host. Their votes are ignored.'
              runbook: 'docs/runbooks/prober-not-eligible.md'
  - name: TidegateGossipCut fires
    interval: 5s
    input_series:
      - { series: 'tidegate_gossip_cut_members{instance="s1"}', values: '4x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateGossipCut
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 's1 has lost contact with 4 probers in healthy regions'
              description: 'A network partition separates this server from the probers, or the probers were stopped. They do not vote, and no traffic moves.'
              runbook: 'docs/runbooks/gossip-cut.md'
  - name: TidegateRegionUnreachable fires where no endpoint is healthy
    interval: 5s
    input_series:
      - { series: 'tidegate_path_failing{instance="s1",from="edge",region="one/a"}', values: '1x80' }
      - { series: 'tidegate_path_failing{instance="s1",from="edge",region="two/a"}', values: '1x80' }
      - { series: 'tidegate_endpoints{instance="s1",service="web",region="one/a",health="unknown"}', values: '2x80' }
      - { series: 'tidegate_endpoints{instance="s1",service="web",region="two/a",health="unknown"}', values: '1x80' }
      - { series: 'tidegate_endpoints{instance="s1",service="web",region="two/a",health="healthy"}', values: '1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateRegionUnreachable
        exp_alerts:
          - exp_labels: { instance: "s1", region: "one/a", severity: "page" }
            exp_annotations:
              summary: 'one/a is unreachable, and no prober sees it healthy'
              description: 'The region is probably down, but too few probers are left for a verdict. Traffic has moved, as far as other permitted regions can take it.'
              runbook: 'docs/runbooks/path-failure.md'
  - name: TidegatePathFailing fires
    interval: 5s
    input_series:
      - { series: 'tidegate_path_failing{instance="s1",from="edge-de",region="aws/eu-central-1"}', values: '1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegatePathFailing
        exp_alerts:
          - exp_labels: { instance: "s1", from: "edge-de", region: "aws/eu-central-1", severity: "ticket" }
            exp_annotations:
              summary: 'aws/eu-central-1 is unreachable from edge-de'
              description: 'If the source is a client group, its traffic has left the region.'
              runbook: 'docs/runbooks/path-failure.md'
  - name: TidegatePlaceFailing fires where the region lives, and TidegatePlaceGray
    interval: 5s
    input_series:
      - { series: 'tidegate_endpoints{instance="s1",service="payroll",region="aws/us-east-1",health="down"}', values: '2x80' }
      - { series: 'tidegate_endpoints{instance="s1",service="payroll",region="aws/us-east-1",health="healthy"}', values: '0x80' }
      - { series: 'tidegate_region_down{instance="s1",region="aws/us-east-1"}', values: '0x80' }
      - { series: 'tidegate_endpoints{instance="s1",service="payroll",region="gcp/us-east4",health="down"}', values: '2x80' }
      - { series: 'tidegate_endpoints{instance="s1",service="payroll",region="gcp/us-east4",health="healthy"}', values: '0x80' }
      - { series: 'tidegate_region_down{instance="s1",region="gcp/us-east4"}', values: '1x80' }
      - { series: 'tidegate_endpoints{instance="s1",service="payroll",region="azure/eastus",health="degraded"}', values: '2x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegatePlaceFailing
        exp_alerts:
          - exp_labels: { instance: "s1", service: "payroll", region: "aws/us-east-1", health: "down", severity: "ticket" }
            exp_annotations:
              summary: 'payroll is down in aws/us-east-1, although the region is up'
              description: 'Its traffic has left the region. Proxies or probers report every endpoint of the service there as failing.'
              runbook: 'docs/runbooks/lying-health-path.md'
      - eval_time: 3m
        alertname: TidegatePlaceGray
        exp_alerts:
          - exp_labels: { instance: "s1", service: "payroll", region: "azure/eastus", health: "degraded", severity: "ticket" }
            exp_annotations:
              summary: '2 endpoints of payroll in azure/eastus are slow or returning errors'
              description: 'Their traffic leaves in steps as long as the service is healthy elsewhere. `tidegate verdicts` shows the evidence.'
              runbook: 'docs/runbooks/gray.md'
  - name: TidegateProblemFollowed fires
    interval: 5s
    input_series:
      - { series: 'tidegate_alarms{instance="s1",kind="problem_followed"}', values: '1x80' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateProblemFollowed
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "problem_followed", severity: "page" }
            exp_annotations:
              summary: 'Errors followed the traffic to another region'
              description: 'The requests or the load are the cause. Traffic returns to the degraded region, and no other region is emptied.'
              runbook: 'docs/runbooks/problem-followed.md'
  - name: TidegateProviderApiTrouble fires
    interval: 5s
    input_series:
      - { series: 'tidegate_provider_api_trouble{instance="s1",provider="aws"}', values: '1x80' }
      - { series: 'tidegate_provider_api_trouble{instance="s1",provider="gcp"}', values: '0x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateProviderApiTrouble
        exp_alerts:
          - exp_labels: { instance: "s1", provider: "aws", severity: "ticket" }
            exp_annotations:
              summary: 'The API of aws is impaired'
              description: 'The provider keeps its traffic. Only safety moves change its load.'
              runbook: 'docs/runbooks/api-trouble.md'
  - name: TidegateDetectionSlow fires
    interval: 5s
    input_series:
      - { series: 'tidegate_detection_seconds_count{instance="s1",kind="region",found="down",by="probers"}', values: '0x12 2x80' }
      - { series: 'tidegate_detection_seconds_bucket{instance="s1",kind="region",found="down",by="probers",le="3"}', values: '0x12 1x80' }
    alert_rule_test:
      - eval_time: 3m
        alertname: TidegateDetectionSlow
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "region", found: "down", by: "probers", severity: "ticket" }
            exp_annotations:
              summary: 'A region was declared down over 3 s after probers in two providers agreed'
              description: 'Measured at s1. The verdict is in effect and traffic has moved.'
              runbook: 'docs/runbooks/slow-detection.md'
  - name: TidegateProberDoubtedLong fires
    interval: 5s
    input_series:
      - { series: 'tidegate_prober_self_doubt_seconds_total{instance="p1"}', values: '0+5x720' }
    alert_rule_test:
      - eval_time: 59m
        alertname: TidegateProberDoubtedLong
        exp_alerts:
          - exp_labels: { instance: "p1", severity: "ticket" }
            exp_annotations:
              summary: 'Prober p1 had poor local health for 59m 0s of the last hour'
              description: 'It did not vote during that time. Its host or network is unstable.'
              runbook: 'docs/runbooks/prober-not-eligible.md'
  - name: TidegateDatabaseDown fires, and not for the seconds of a failover
    interval: 5s
    input_series:
      - { series: 'tidegate_databases_down{instance="s1"}', values: '0 1 1 0x12 1x120' }
    alert_rule_test:
      - eval_time: 10s
        alertname: TidegateDatabaseDown
      - eval_time: 9m
        alertname: TidegateDatabaseDown
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: 'A database is not accepting writes'
              description: '`tidegate replicas` shows the database, the cause and the remedy.'
              runbook: 'docs/runbooks/database-down.md'
  - name: TidegateSecondWriter fires, and not between two polls
    interval: 5s
    input_series:
      - { series: 'tidegate_databases_second_writers{instance="s1"}', values: '0 1 1 0x12 1x120' }
    alert_rule_test:
      - eval_time: 10s
        alertname: TidegateSecondWriter
      - eval_time: 9m
        alertname: TidegateSecondWriter
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: 'An external database has a second writer'
              description: '`tidegate replicas` names the member, which gets no route.'
              runbook: 'docs/runbooks/second-writer.md'
  - name: TidegateDatabaseAtRisk fires, and not for the seconds of a failover
    interval: 5s
    input_series:
      - { series: 'tidegate_databases_at_risk{instance="s1"}', values: '0 1 1 0x12 1x120' }
    alert_rule_test:
      - eval_time: 10s
        alertname: TidegateDatabaseAtRisk
      - eval_time: 9m
        alertname: TidegateDatabaseAtRisk
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 'A database would not survive another failure'
              description: 'It is still serving. `tidegate replicas` shows the database and what is missing.'
              runbook: 'docs/runbooks/database-at-risk.md'
  - name: TidegateRunLate fires
    interval: 1m
    input_series:
      - { series: 'tidegate_runs_late{instance="s1"}', values: '0 0 1x10' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateRunLate
      - eval_time: 8m
        alertname: TidegateRunLate
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: "A run has not started"
              description: 'It waits for a cluster or for the store. `tidegate check` shows the cause.'
              runbook: 'docs/runbooks/run-late.md'
  - name: TidegateRunWaiting fires once without any server, and not for a run that has started elsewhere
    interval: 1m
    input_series:
      - { series: 'tidegate_cluster_agent_run_waiting_seconds{instance="a",run="pay/june"}', values: '0+60x5' }
      - { series: 'tidegate_cluster_agent_run_waiting_seconds{instance="b",run="pay/june"}', values: '0+60x5' }
      - { series: 'tidegate_cluster_agent_run_waiting_seconds{instance="a",run="pay/may"}', values: '0+60x5' }
      - { series: 'tidegate_cluster_agent_run_started{instance="b",run="pay/may"}', values: '1 1 stale' }
    alert_rule_test:
      - eval_time: 2m
        alertname: TidegateRunWaiting
      - eval_time: 4m
        alertname: TidegateRunWaiting
        exp_alerts:
          - exp_labels: { run: "pay/june", severity: "page" }
            exp_annotations:
              summary: 'The run pay/june has not started'
              description: 'Its Jobs are still suspended. Without a leader and its store, no run starts.'
              runbook: 'docs/runbooks/run-waiting.md'
  - name: TidegateRunSkipped fires
    interval: 1m
    input_series:
      - { series: 'tidegate_runs_skipped{instance="s1"}', values: '0 0 1x10' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateRunSkipped
      - eval_time: 8m
        alertname: TidegateRunSkipped
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: "A run was skipped"
              description: 'Tidegate will not start it, and keeps its suspended Jobs. `tidegate check` shows the cause.'
              runbook: 'docs/runbooks/run-skipped.md'
  - name: TidegateRunStranded fires
    interval: 1m
    input_series:
      - { series: 'tidegate_runs_stranded{instance="s1"}', values: '0 0 1x10' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateRunStranded
      - eval_time: 8m
        alertname: TidegateRunStranded
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: "A run is stuck in its cluster"
              description: 'It moves only when an admin attests that it has stopped. `tidegate check` shows the cause.'
              runbook: 'docs/runbooks/run-stranded.md'
  - name: TidegateRunUngranted fires
    interval: 1m
    input_series:
      - { series: 'tidegate_runs_ungranted{instance="s1"}', values: '0 0 1x10' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateRunUngranted
      - eval_time: 8m
        alertname: TidegateRunUngranted
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: "A run started without a grant"
              description: 'It may be running in two clusters. `tidegate check` shows the cause.'
              runbook: 'docs/runbooks/run-ungranted.md'
  - name: TidegateRunFailed fires
    interval: 1m
    input_series:
      - { series: 'tidegate_runs_failed{instance="s1"}', values: '0 0 1x10' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateRunFailed
      - eval_time: 8m
        alertname: TidegateRunFailed
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: "A run ended unfinished"
              description: 'Tidegate does not repeat it. `tidegate check` shows the cause.'
              runbook: 'docs/runbooks/run-failed.md'
  - name: TidegateCronJobUnusable fires
    interval: 1m
    input_series:
      - { series: 'tidegate_runs_unusable{instance="s1"}', values: '0 0 1x10' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateCronJobUnusable
      - eval_time: 8m
        alertname: TidegateCronJobUnusable
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: "A CronJob cannot be used"
              description: 'Its next run may be late or doubled. `tidegate check` shows the cause.'
              runbook: 'docs/runbooks/cronjob-unusable.md'
  - name: TidegateVolumeBlocked fires, and not for a brief problem
    interval: 5s
    input_series:
      - { series: 'tidegate_volumes_blocked{instance="s1"}', values: '0 1x10 0x12 1x36' }
    alert_rule_test:
      - eval_time: 50s
        alertname: TidegateVolumeBlocked
      - eval_time: 4m
        alertname: TidegateVolumeBlocked
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "page" }
            exp_annotations:
              summary: "A workload's volumes cannot get to where they are needed"
              description: 'The workload may be down. `tidegate volumes` shows the cause.'
              runbook: 'docs/runbooks/volume-blocked.md'
  - name: TidegateTokenKeysFailing fires, and not for a brief problem
    interval: 1m
    input_series:
      - { series: 'tidegate_token_keys_failing{instance="s1"}', values: '1x3 0 2x10' }
    alert_rule_test:
      - eval_time: 8m
        alertname: TidegateTokenKeysFailing
      - eval_time: 12m
        alertname: TidegateTokenKeysFailing
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: "s1 cannot fetch a token issuer's keys"
              description: "The last good keys stay in use, so new keys are refused and revoked ones accepted. Without any keys, all of the issuer's tokens are refused. `tidegate status` on that server shows the cause."
              runbook: 'docs/runbooks/token-keys.md'
  - name: bundle and decision-log alerts fire, and not for a brief problem
    interval: 1m
    input_series:
      - { series: 'tidegate_bundle_failing{instance="s1"}', values: '1x3 0 1x10' }
      - { series: 'tidegate_bundle_waiting{instance="s1"}', values: '1x3 0 1x10' }
      - { series: 'tidegate_decision_log_failing{instance="s1"}', values: '1x3 0 1x10' }
      - { series: 'tidegate_economics_policy_failing{instance="s1"}', values: '1x3 0 1x10' }
    alert_rule_test:
      - eval_time: 8m
        alertname: TidegateEconomicsPolicyFailing
      - eval_time: 12m
        alertname: TidegateEconomicsPolicyFailing
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 's1 cannot evaluate the economics policy'
              description: 'Every economic move that it fails on is vetoed. Failover still works. `tidegate status` shows the error.'
              runbook: 'docs/runbooks/opa.md'
      - eval_time: 8m
        alertname: TidegateBundleFailing
      - eval_time: 12m
        alertname: TidegateBundleFailing
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 's1 cannot load the policy bundle'
              description: 'The last good policy stays active, so policy changes do not arrive. Failover still works. `tidegate status` on that server shows the cause.'
              runbook: 'docs/runbooks/opa.md'
      - eval_time: 8m
        alertname: TidegateBundleWaiting
      - eval_time: 12m
        alertname: TidegateBundleWaiting
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 's1 has a policy bundle that waits for an admin'
              description: 'None of its rules apply until an admin approves it. `tidegate bundle status` shows why it waits.'
              runbook: 'docs/runbooks/opa.md'
      - eval_time: 8m
        alertname: TidegateDecisionLogFailing
      - eval_time: 12m
        alertname: TidegateDecisionLogFailing
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 's1 cannot upload decisions'
              description: 'Decisions wait in memory, and the oldest are dropped when the queue is full. Failover still works. `tidegate status` on that server shows the cause.'
              runbook: 'docs/runbooks/opa.md'
  - name: TidegateVolumeAtRisk fires, and not for a brief problem
    interval: 5s
    input_series:
      - { series: 'tidegate_volumes_at_risk{instance="s1"}', values: '0 1x168 0x12 1x200' }
    alert_rule_test:
      - eval_time: 14m
        alertname: TidegateVolumeAtRisk
      - eval_time: 31m
        alertname: TidegateVolumeAtRisk
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: "A workload's volumes could not fail over, or have a copy in a forbidden place"
              description: 'It is still serving. `tidegate volumes` shows what is missing.'
              runbook: 'docs/runbooks/volume-at-risk.md'
  - name: TidegateEdgeDown fires
    interval: 5s
    input_series:
      - { series: 'tidegate_group_health{instance="s1",group="edge-de",health="down"}', values: '0x24 1x120' }
      - { series: 'tidegate_group_health{instance="s1",group="edge-nl",health="down"}', values: '0x144' }
      - { series: 'tidegate_group_health{instance="s1",group="edge-nl",health="healthy"}', values: '1x144' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateEdgeDown
      - eval_time: 10m
        alertname: TidegateEdgeDown
        exp_alerts:
          - exp_labels: { instance: "s1", group: "edge-de", health: "down", severity: "page" }
            exp_annotations:
              summary: "The client group edge-de is down"
              description: "Probers cannot reach its public addresses. Each DNS name that has another usable group leads there instead."
              runbook: 'docs/runbooks/edge-down.md'
  - name: TidegateEdgeCannotServe fires
    interval: 5s
    input_series:
      - { series: 'tidegate_group_unserved_names{instance="s1",group="edge-de"}', values: '0x24 1x120' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateEdgeCannotServe
      - eval_time: 10m
        alertname: TidegateEdgeCannotServe
        exp_alerts:
          - exp_labels: { instance: "s1", group: "edge-de", severity: "page" }
            exp_annotations:
              summary: "The client group edge-de is alive but cannot serve"
              description: "Its certificate is wrong, or it reaches no backend. It leaves DNS while another group serves the name."
              runbook: 'docs/runbooks/edge-cannot-serve.md'
  - name: TidegateUsersMissing fires
    interval: 5s
    input_series:
      - { series: 'tidegate_name_users_missing{instance="s1",name="eu.shop.example"}', values: '0x24 1x120' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateUsersMissing
      - eval_time: 10m
        alertname: TidegateUsersMissing
        exp_alerts:
          - exp_labels: { instance: "s1", name: "eu.shop.example", severity: "page" }
            exp_annotations:
              summary: "Users of eu.shop.example do not arrive at their new edge"
              description: "The requests that left one edge have not appeared at another, so the move is undone and held."
              runbook: 'docs/runbooks/users-missing.md'
  - name: TidegateRequestsFail fires
    interval: 5s
    input_series:
      - { series: 'tidegate_service_failing{instance="s1",service="shop"}', values: '0x24 1x120' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateRequestsFail
      - eval_time: 10m
        alertname: TidegateRequestsFail
        exp_alerts:
          - exp_labels: { instance: "s1", service: "shop", severity: "page" }
            exp_annotations:
              summary: "Requests to shop fail"
              description: "At least 5 % of its requests fail for clients, after retries. `tidegate problems` shows what is known."
              runbook: 'docs/runbooks/requests-fail.md'
  - name: TidegateNameFailsOpen fires
    interval: 5s
    input_series:
      - { series: 'tidegate_alarms{instance="s1",kind="name_fails_open"}', values: '_x25 2x120' }
      - { series: 'tidegate_alarms{instance="s1",kind="edge_down"}', values: '1x144' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateNameFailsOpen
      - eval_time: 10m
        alertname: TidegateNameFailsOpen
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "name_fails_open", severity: "page" }
            exp_annotations:
              summary: "2 DNS names have no usable edge"
              description: "They lead to their permitted edges although none is usable, so their clients may get no response."
              runbook: 'docs/runbooks/name-fails-open.md'
  - name: TidegateNameForbidden fires
    interval: 5s
    input_series:
      - { series: 'tidegate_alarms{instance="s1",kind="name_forbidden"}', values: '_x25 2x120' }
      - { series: 'tidegate_alarms{instance="s1",kind="edge_down"}', values: '1x144' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateNameForbidden
      - eval_time: 10m
        alertname: TidegateNameForbidden
        exp_alerts:
          - exp_labels: { instance: "s1", kind: "name_forbidden", severity: "page" }
            exp_annotations:
              summary: "2 DNS names have no permitted edge"
              description: "dns-server gives no address for them. A DNS provider may still give out the forbidden edges."
              runbook: 'docs/runbooks/name-forbidden.md'
  - name: TidegateDnsServerSilent fires, and not for a brief problem
    interval: 5s
    input_series:
      - { series: 'tidegate_dns_server_connected{instance="s1",dns_server="dns-aws"}', values: '1x24 0x120' }
      - { series: 'tidegate_dns_server_connected{instance="s1",dns_server="dns-gcp"}', values: '0x144' }
      - { series: 'tidegate_dns_server_connected{instance="other-cell",dns_server="dns-gcp"}', values: '1x144' }
    alert_rule_test:
      - eval_time: 150s
        alertname: TidegateDnsServerSilent
      - eval_time: 10m
        alertname: TidegateDnsServerSilent
        exp_alerts:
          - exp_labels: { dns_server: "dns-aws", severity: "page" }
            exp_annotations:
              summary: "The DNS server dns-aws is connected to no server"
              description: "If it is running, it answers from its saved table. Drains and residency changes do not reach it."
              runbook: 'docs/runbooks/dns-server-silent.md'
  - name: TidegateDnsServerBehind fires, and not for a brief problem
    interval: 5s
    input_series:
      - { series: 'tidegate_dns_server_behind{instance="s1",dns_server="dns-aws"}', values: '0x24 1x120' }
      - { series: 'tidegate_dns_server_behind{instance="s1",dns_server="dns-gcp"}', values: '0x144' }
    alert_rule_test:
      - eval_time: 140s
        alertname: TidegateDnsServerBehind
      - eval_time: 10m
        alertname: TidegateDnsServerBehind
        exp_alerts:
          - exp_labels: { dns_server: "dns-aws", severity: "page" }
            exp_annotations:
              summary: "The DNS server dns-aws has not accepted the committed plan"
              description: "It answers from an older table. `tidegate dns` shows its error."
              runbook: 'docs/runbooks/dns-server-silent.md'
  - name: TidegateDnsServerNoTable fires, and not for a brief problem
    interval: 5s
    input_series:
      - { series: 'tidegate_dns_table_loaded{instance="d1"}', values: '1x24 0x120' }
      - { series: 'tidegate_dns_table_loaded{instance="d2"}', values: '1x144' }
    alert_rule_test:
      - eval_time: 150s
        alertname: TidegateDnsServerNoTable
      - eval_time: 10m
        alertname: TidegateDnsServerNoTable
        exp_alerts:
          - exp_labels: { instance: "d1", severity: "page" }
            exp_annotations:
              summary: "The DNS server d1 has no table"
              description: "It has no zone to answer for, so resolvers depend on the zone's other servers."
              runbook: 'docs/runbooks/dns-server-no-table.md'
  - name: TidegateDnsTableNotSaved fires
    interval: 5s
    input_series:
      - { series: 'tidegate_dns_save_failures_total{instance="d1"}', values: '0x24 1x120' }
      - { series: 'tidegate_dns_save_failures_total{instance="d2"}', values: '3x144' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TidegateDnsTableNotSaved
      - eval_time: 10m
        alertname: TidegateDnsTableNotSaved
        exp_alerts:
          - exp_labels: { instance: "d1", severity: "ticket" }
            exp_annotations:
              summary: "The DNS server d1 cannot save its table"
              description: "If it restarts without a server, it will have an older table or none."
              runbook: 'docs/runbooks/dns-server-no-table.md'
  - name: TidegateDnsServerNoLeader fires, and not for a brief problem
    interval: 5s
    input_series:
      - { series: 'tidegate_dns_own_probes_in_use{instance="d1"}', values: '0x24 1x120' }
      - { series: 'tidegate_dns_own_probes_in_use{instance="d2"}', values: '0x144' }
    alert_rule_test:
      - eval_time: 150s
        alertname: TidegateDnsServerNoLeader
      - eval_time: 10m
        alertname: TidegateDnsServerNoLeader
        exp_alerts:
          - exp_labels: { instance: "d1", severity: "ticket" }
            exp_annotations:
              summary: "The DNS server d1 hears of no leader"
              description: "It chooses among the permitted edges by its own probes, without a quorum. No pods are started for the clients that it moves."
              runbook: 'docs/runbooks/dns-server-no-leader.md'
  - name: TidegateDnsGeographyMissing fires, and not for a brief problem
    interval: 5s
    input_series:
      - { series: 'tidegate_dns_geography_missing{instance="d1"}', values: '0x24 1x120' }
      - { series: 'tidegate_dns_geography_missing{instance="d2"}', values: '0x144' }
    alert_rule_test:
      - eval_time: 6m
        alertname: TidegateDnsGeographyMissing
      - eval_time: 10m
        alertname: TidegateDnsGeographyMissing
        exp_alerts:
          - exp_labels: { instance: "d1", severity: "ticket" }
            exp_annotations:
              summary: "The DNS server d1 has no geography file"
              description: "A zone has `geography`, but this server's answers ignore the client's location. Start it with --geography."
              runbook: 'docs/how-to/dns-server.md'
