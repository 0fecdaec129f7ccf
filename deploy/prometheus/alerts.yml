# Alert rules for Tidegate. `promtool check rules alerts.yml` and `promtool test rules alerts_test.yml` check them.
#
# The severity `page` needs an immediate response, and `ticket` can wait until morning.
# `runbook` is a path in the Tidegate repository.
# Every metric here is exported by `xds-server` (/metrics of the operator API), `health-prober`, `cluster-agent` or
# `dns-server` (--metrics), or `edge-proxy` (--admin).
groups:
  - name: tidegate-control
    rules:
      - alert: TidegateServerSilent
        expr: time() - tidegate_last_cycle_timestamp_seconds > 15
        for: 15s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has run no cycle for {{ $value | humanizeDuration }}"
          description: This server is making no decisions. Proxies keep their current configuration.
          runbook: docs/runbooks/control-plane-dead.md
      - alert: TidegateNoServer
        expr: absent(tidegate_last_cycle_timestamp_seconds)
        for: 1m
        labels: { severity: page }
        annotations:
          summary: No Tidegate server is being scraped
          description: No decisions are being made. Proxies keep their current configuration.
          runbook: docs/runbooks/control-plane-dead.md
      - alert: TidegateNoDriver
        expr: max(tidegate_drives) == 0
        for: 10s
        labels: { severity: page }
        annotations:
          summary: No Tidegate server is the leader
          description: The committed plan is still served, but no decisions are being made. Another server should have taken over by now.
          runbook: docs/runbooks/no-driver.md
      - alert: TidegateServerUnheard
        expr: tidegate_servers_unheard > 0
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} other servers"
          description: This server gets no load reports from their proxies, so drains wait for the full grace period.
          runbook: docs/runbooks/server-unheard.md
      - alert: TidegateGenerationsApart
        expr: tidegate_server_generations_apart_milliseconds > 5000
        labels: { severity: page }
        annotations:
          summary: "Another server serves a different generation from {{ $labels.instance }}"
          description: Some proxies have an older plan. After an outage, they may keep sending requests to the failed region.
          runbook: docs/runbooks/server-unheard.md
      - alert: TidegateClocksApart
        expr: tidegate_clocks_apart_milliseconds > 500
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Clock skew between two servers or probers is {{ $value }} ms"
          description: Run `tidegate check` to see which clocks differ. Freeze windows and the expiry of drains and pauses follow the leader's clock.
          runbook: docs/runbooks/clock-skew.md
      - alert: TidegateVersionsMixed
        expr: tidegate_versions > 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "Programs run {{ $value }} versions, according to {{ $labels.instance }}"
          description: An upgrade is unfinished, or has missed a program. `tidegate status` names it.
          runbook: docs/runbooks/mixed-versions.md
      - alert: TidegateCertificateEnds
        expr: tidegate_certificate_ends_timestamp_seconds - time() < 21 * 86400
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A certificate of {{ $labels.instance }} ({{ $labels.of }}) expires within three weeks"
          description: After it expires, new connections fail. Existing connections stay open.
          runbook: docs/runbooks/certificates.md
      - alert: TidegateCertificateEndsNow
        expr: tidegate_certificate_ends_timestamp_seconds - time() < 3 * 86400
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "A certificate of {{ $labels.instance }} ({{ $labels.of }}) expires within three days, or has expired"
          description: After it expires, new connections fail. Existing connections stay open.
          runbook: docs/runbooks/certificates.md
      - alert: TidegateProberCertificateEnds
        expr: min by (vantage) (tidegate_vantage_certificate_ends_timestamp_seconds) - time() < 21 * 86400
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The certificate of the prober {{ $labels.vantage }} expires within three weeks"
          description: If the servers require signed reports, its vote ends then.
          runbook: docs/runbooks/certificates.md
      - alert: TidegateReportsUnsigned
        expr: tidegate_vantage_signed == 0 and on (instance) tidegate_signed_reports_required == 1
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} gets no valid signature from the prober {{ $labels.vantage }}"
          description: Its reports arrive, but it has no vote.
          runbook: docs/runbooks/certificates.md
      - alert: TidegateCertificateRefused
        expr: tidegate_certificate_files_refused == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} rejected its certificate files"
          description: It keeps using the previous certificates, if any. Its log names the file and the fix.
          runbook: docs/runbooks/certificates.md
      - alert: TidegateStoreNotWell
        expr: tidegate_store_well == 0 unless tidegate_store_away == 1
        for: 15s
        labels: { severity: page }
        annotations:
          summary: The store of {{ $labels.instance }} rejects writes
          description: Moves away from outages are still recorded until the reserved space on disk or in etcd runs out. After that, no decisions are made.
          runbook: docs/runbooks/store-full.md
      - alert: TidegateStoreMemberDown
        expr: max(tidegate_store_members_down) > 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: A member of the store is dead or cannot be used
          description: The store has less redundancy than declared, and may not survive the loss of a provider. `tidegate check` names the member.
          runbook: docs/runbooks/store-member-down.md
      - alert: TidegateLossUnprotected
        # A follower that is cut off sees every loss fail.
        expr: max by (location) (tidegate_loss_protection{protection="unprotected"} and on (instance) tidegate_drives == 1 unless on (instance) tidegate_observing == 1) == 1
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "The fleet would not survive the loss of {{ $labels.location }}"
          description: The failover would not work. `tidegate readiness` names each failed prerequisite and its fix.
          runbook: docs/runbooks/not-protected.md
      - alert: TidegateLossUnverified
        # Only the leader can verify databases.
        expr: max by (location) (tidegate_loss_protection{protection="unverified"} and on (instance) tidegate_drives == 1 unless on (instance) tidegate_observing == 1) == 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The protection against the loss of {{ $labels.location }} is unverified"
          description: The failover may work, but a prerequisite cannot be checked. `tidegate readiness` says which, and why.
          runbook: docs/runbooks/not-protected.md
      - alert: TidegateStoreAway
        expr: tidegate_store_away == 1
        for: 15s
        labels: { severity: page }
        annotations:
          summary: The store of {{ $labels.instance }} is unavailable
          description: This server makes no decisions, not even to leave a failed region. Proxies keep their configuration. Another server leads if it can reach the store.
          runbook: docs/runbooks/store-away.md
      - alert: TidegateGlobalStoreUnreachable
        expr: tidegate_global_store_unreachable == 1
        for: 15s
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} cannot use the global store'
          description: This server cannot fail over a database or, with cells, change the configuration or move workers. Traffic failover is not affected.
          runbook: docs/runbooks/global-store-unreachable.md
      - alert: TidegateCellSilent
        expr: tidegate_cell_problems{kind="silent"} > 0
        for: 10s
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} gets no reports from another cell'
          description: That cell is cut off or down. Its proxies keep their routes and its quota stays reserved. No change is enforced everywhere until it returns or is evicted.
          runbook: docs/runbooks/cell-silent.md
      - alert: TidegateNotEnforced
        expr: tidegate_cell_problems{kind="not_enforced"} > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} has a revision or deny that not every cell has confirmed'
          description: Proxies of the other cells may still send traffic to a country that is now forbidden.
          runbook: docs/runbooks/not-enforced.md
      - alert: TidegateQuotaLent
        expr: tidegate_cell_problems{kind="quota_lent"} > 0
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} reports quotas above the safe utilisation of a region'
          description: A silent cell holds quota, so the region's owner has lent the margin up to full capacity.
          runbook: docs/runbooks/quota-lent.md
      - alert: TidegateDrainConflict
        expr: tidegate_cell_problems{kind="drain_conflict"} > 0
        for: 15s
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} has drains that together leave a class no region'
          description: Drains from different cells conflict, so traffic stays in a drained region.
          runbook: docs/runbooks/drain-conflict.md
      - alert: TidegateCellNotActive
        expr: tidegate_cell_problems{kind="not_active"} > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: The cell of {{ $labels.instance }} is not active
          description: This cell is joining, was removed, or cannot use the committed configuration. Its proxies may get no new routes.
          runbook: docs/runbooks/cell-not-active.md
      - alert: TidegateStoreFilling
        # A directory has no quota, and an etcd's quota is not always known.
        expr: tidegate_store_file_bytes / (tidegate_store_quota_bytes > 0) > 0.7
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The etcd used by {{ $labels.instance }} is at {{ $value | humanizePercentage }} of its quota"
          description: From 85% of the quota, only safety moves, such as leaving a failed region, are recorded. Check that retention is on and that etcd compacts.
          runbook: docs/runbooks/store-full.md
      - alert: TidegateRetentionFailing
        expr: tidegate_retention_failing == 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot archive or prune history"
          description: Nothing is pruned, so the store grows until this is fixed. Failover still works. `tidegate check` on that server shows the cause.
          runbook: docs/runbooks/archive.md
      - alert: TidegateConfigurationFault
        expr: tidegate_configuration_faults > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} runs a configuration that has a fault"
          description: It keeps serving, but only a narrowing of residency can be applied without the fix. `tidegate status` names the fix.
          runbook: docs/runbooks/bad-rollout.md
      - alert: TidegateTokenKeysFailing
        expr: tidegate_token_keys_failing > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot fetch a token issuer's keys"
          description: The last good keys stay in use, so new keys are refused and revoked ones accepted. Without any keys, all of the issuer's tokens are refused. `tidegate status` on that server shows the cause.
          runbook: docs/runbooks/token-keys.md
      - alert: TidegateBundleFailing
        expr: tidegate_bundle_failing == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot load the policy bundle"
          description: The last good policy stays active, so policy changes do not arrive. Failover still works. `tidegate status` on that server shows the cause.
          runbook: docs/runbooks/opa.md
      - alert: TidegateBundleWaiting
        expr: tidegate_bundle_waiting == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has a policy bundle that waits for an admin"
          description: None of its rules apply until an admin approves it. `tidegate bundle status` shows why it waits.
          runbook: docs/runbooks/opa.md
      - alert: TidegateDecisionLogFailing
        expr: tidegate_decision_log_failing == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot upload decisions"
          description: Decisions wait in memory, and the oldest are dropped when the queue is full. Failover still works. `tidegate status` on that server shows the cause.
          runbook: docs/runbooks/opa.md
      - alert: TidegateEconomicsPolicyFailing
        expr: tidegate_economics_policy_failing == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot evaluate the economics policy"
          description: Every economic move that it fails on is vetoed. Failover still works. `tidegate status` shows the error.
          runbook: docs/runbooks/opa.md
      - alert: TidegateBackupOld
        # A restarted server forgets the last backup time, but Prometheus keeps it. Also fires for a new fleet with no backup.
        expr: max(max_over_time(tidegate_last_backup_seconds[7d])) < time() - 7 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: No backup of the store was taken in the last 7 days
          description: A lost store can only be restored to the last backup. `tidegate store backup FILE` takes one while the servers run.
          runbook: docs/runbooks/restore.md
      - alert: TidegateJournalDropped
        expr: increase(tidegate_journal_entries_dropped_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} dropped {{ printf "%.0f" $value }} journal entries'
          description: The journal has a gap. Decisions still replay, but some events are missing.
          runbook: docs/runbooks/store-full.md
      - alert: TidegatePublishFailed
        expr: increase(tidegate_publish_failures_total[10m]) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} committed a plan that it could not publish"
          description: Proxies keep the previous plan. The log names the cause and the resource.
          runbook: docs/runbooks/publish-failed.md
      - alert: TidegatePlanRefused
        expr: increase(tidegate_plans_refused_total[10m]) > 0 or increase(tidegate_plans_held_total[10m]) > 0 or tidegate_alarms{kind="plan_refused"} > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} rejected a plan"
          description: The plan failed its independent check, or the store did not persist the plan. The previous plan stays active.
          runbook: docs/runbooks/plan-refused.md
      - alert: TidegateAutomationOff
        expr: tidegate_automation_on == 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "Automation of {{ $labels.kind }} moves is paused on {{ $labels.instance }}"
          description: While safety moves are paused, an outage moves no traffic.
          runbook: docs/runbooks/automation-off.md
      - alert: TidegateSafetyAutomationOff
        expr: tidegate_automation_on{kind="safety"} == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Safety moves are paused on {{ $labels.instance }}"
          description: An outage moves no traffic until an operator runs `tidegate automation resume --reason "..."`.
          runbook: docs/runbooks/automation-off.md
      - alert: TidegateOverrideEndsSoon
        expr: 0 < tidegate_override_ends_timestamp_seconds - time() < 900
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.kind }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: The moves that this override blocks will resume. The operator who set it may no longer be watching.
          runbook: docs/runbooks/override-ends.md
      - alert: TidegatePlacesUnresolved
        expr: tidegate_places_unresolved > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} service regions have no address on {{ $labels.instance }}"
          description: None of their host names has ever resolved. Requests sent there fail.
          runbook: docs/runbooks/publish-failed.md
      - alert: TidegateAddressRefused
        expr: tidegate_addresses_refused > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} refuses endpoint addresses that may be in another country"
          description: A host name or a pod has an address outside its region. That address gets no requests.
          runbook: docs/runbooks/publish-failed.md
      - alert: TidegateSeriesDropped
        expr: tidegate_series_dropped > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} omits {{ $value }} series: too many classes, groups and regions"
          description: Some traffic shares are missing from the metrics. `tidegate splits` shows all of them.
          runbook: docs/operations.md

      - alert: TidegateAlertmanagerSilent
        expr: tidegate_alertmanagers_failing > 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} Alertmanagers are not accepting alerts from {{ $labels.instance }}"
          description: If Prometheus fails too, these Alertmanagers will not page for an outage.
          runbook: docs/runbooks/paging.md

  - name: tidegate-verdicts
    rules:
      - alert: TidegateProviderDown
        expr: tidegate_provider_down == 1
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.provider }} is down"
          description: Unless Tidegate only observes, its traffic has moved as far as other permitted regions have capacity.
          runbook: docs/runbooks/provider-down.md
      - alert: TidegateRegionDown
        # The provider label lets a provider outage inhibit the alerts for its regions.
        expr: label_replace(tidegate_region_down == 1, "provider", "$1", "region", "(.+)/.+")
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.region }} is down"
          description: Unless Tidegate only observes, its traffic has moved as far as other permitted regions have capacity.
          runbook: docs/runbooks/region-down.md
      - alert: TidegateRegionUnreachable
        # The loss of a region in a fleet that has no quorum for a verdict, such as two clouds.
        expr: >-
          max by (instance, region) (tidegate_path_failing) == 1
          and on (instance, region) tidegate_endpoints{health="unknown"} > 0
          unless on (instance, region) tidegate_endpoints{health=~"healthy|degraded"} > 0
          unless on (instance, region) tidegate_region_down == 1
        for: 10s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.region }} is unreachable, and no prober sees it healthy"
          description: The region is probably down, but too few probers are left for a verdict. Traffic has moved, as far as other permitted regions can take it.
          runbook: docs/runbooks/path-failure.md
      - alert: TidegatePlaceFailing
        expr: >-
          tidegate_endpoints{health="down"} > 0
          unless on (instance, region) tidegate_region_down == 1
          unless on (instance, service, region) tidegate_endpoints{health!="down"} > 0
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.service }} is down in {{ $labels.region }}, although the region is up"
          description: Its traffic has left the region. Proxies or probers report every endpoint of the service there as failing.
          runbook: docs/runbooks/lying-health-path.md
      - alert: TidegatePlaceGray
        expr: tidegate_endpoints{health="degraded"} > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} endpoints of {{ $labels.service }} in {{ $labels.region }} are slow or returning errors"
          description: Their traffic leaves in steps as long as the service is healthy elsewhere. `tidegate verdicts` shows the evidence.
          runbook: docs/runbooks/gray.md
      - alert: TidegateAllDown
        expr: tidegate_alarms{kind="all_down"} > 0
        labels: { severity: page }
        annotations:
          summary: "Every permitted region of {{ $value }} classes is down or unknown"
          description: The previous weights stay active. Suspect the health check first.
          runbook: docs/runbooks/all-down.md
      - alert: TidegateNoPlace
        expr: tidegate_alarms{kind="no_place"} > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} classes have no permitted region"
          description: Their requests get 503.
          runbook: docs/runbooks/no-place.md
      - alert: TidegateDoubt
        expr: tidegate_alarms{kind="doubt"} > 0
        for: 10s
        labels: { severity: page }
        annotations:
          summary: "The probers disagree about more than half of {{ $value }} services"
          description: No weight moves until they agree. Traffic may be failing.
          runbook: docs/runbooks/doubt.md
      - alert: TidegateShedding
        expr: sum by (instance, class, group) (tidegate_shed_basis_points) > 0
        for: 15s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.class }} at {{ $labels.group }} sheds {{ $value }} basis points"
          description: The remaining regions cannot take all the load within their limits.
          runbook: docs/runbooks/shedding.md
      - alert: TidegateClusterUnreachable
        expr: tidegate_cluster_api_age_milliseconds > 15000
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Cluster {{ $labels.cluster }} is not reporting"
          description: Its traffic and replicas are left as they are. It cannot start pods for an outage elsewhere.
          runbook: docs/runbooks/cluster-unreachable.md
      - alert: TidegateWorkloadProblem
        expr: tidegate_workload_problems{kind!="forbidden"} > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.workload }} has a problem in {{ $labels.cluster }}: {{ $labels.kind }}"
          description: The workload may not get the pods that it needs there.
          runbook: docs/runbooks/workload-problem.md
      - alert: TidegateForbiddenPods
        expr: tidegate_workload_problems{kind="forbidden"} > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.workload }} has pods in {{ $labels.cluster }}, which residency forbids"
          description: They may read the class's data directly. A gateway in front of a ready one gets no requests for the workload.
          runbook: docs/runbooks/forbidden-pods.md
      - alert: TidegateDatabaseAbroad
        expr: tidegate_databases_abroad > 0
        labels: { severity: page }
        annotations:
          summary: "A database is in use in a forbidden country, says {{ $labels.instance }}"
          description: A member there cannot leave, or waits for an admin. `tidegate evacuation show residency` says why.
          runbook: docs/runbooks/evacuation.md
      - alert: TidegateEvacuationOpen
        expr: tidegate_evacuation_open > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Data may remain in a forbidden country, says {{ $labels.instance }}"
          description: The residency report cannot say `within` until it is gone. `tidegate evacuation show residency` lists it.
          runbook: docs/runbooks/evacuation.md
      - alert: TidegateLongUnknown
        expr: tidegate_alarms{kind="long_unknown"} > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} regions have been unknown for too long"
          description: Too few probers report on them, so their weights do not change. An outage there would go undetected.
          runbook: docs/runbooks/long-unknown.md

  - name: tidegate-senses
    rules:
      - alert: TidegateVantageSilent
        expr: tidegate_vantage_report_age_milliseconds > 10000 or tidegate_vantage_report_age_milliseconds < 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "No fresh report from vantage {{ $labels.vantage }} on {{ $labels.instance }}"
          description: This prober does not vote. `tidegate config check DIR` shows how many probers can be silent before an outage goes undetected.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateHalfOfVantagesSilent
        expr: >-
          count by (instance) (tidegate_vantage_report_age_milliseconds > 10000
          or tidegate_vantage_report_age_milliseconds < 0)
          > 0.5 * count by (instance) (tidegate_vantage_report_age_milliseconds)
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} vantages are silent at {{ $labels.instance }}: more than half"
          description: The health of most regions becomes unknown. Weights do not change, and an outage would go undetected.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateSweepMissing
        expr: tidegate_vantage_sweep_missing == 1
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} gets no sweep from the prober {{ $labels.vantage }}"
          description: Its votes on endpoints outside the sample are missing. Without enough of them, dead endpoints stay in use.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateProberDoubtsItself
        expr: tidegate_prober_self_doubt == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Prober {{ $labels.instance }} has poor local health"
          description: It reaches too few of the reference hosts that test its network, or its host stalls intermittently. It does not vote.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateProberCutOff
        expr: tidegate_alarms{kind="cut_off"} > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} probers are cut off, according to {{ $labels.instance }}"
          description: They contradict all other probers, or reach no reference host. Their votes are ignored.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateGossipCut
        expr: tidegate_gossip_cut_members > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has lost contact with {{ $value }} probers in healthy regions"
          description: A network partition separates this server from the probers, or the probers were stopped. They do not vote, and no traffic moves.
          runbook: docs/runbooks/gossip-cut.md
      - alert: TidegatePathFailing
        expr: tidegate_path_failing == 1
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.region }} is unreachable from {{ $labels.from }}"
          description: If the source is a client group, its traffic has left the region.
          runbook: docs/runbooks/path-failure.md
      - alert: TidegateProblemFollowed
        expr: tidegate_alarms{kind="problem_followed"} > 0
        labels: { severity: page }
        annotations:
          summary: "Errors followed the traffic to another region"
          description: The requests or the load are the cause. Traffic returns to the degraded region, and no other region is emptied.
          runbook: docs/runbooks/problem-followed.md
      - alert: TidegateProviderApiTrouble
        expr: tidegate_provider_api_trouble == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The API of {{ $labels.provider }} is impaired"
          description: The provider keeps its traffic. Only safety moves change its load.
          runbook: docs/runbooks/api-trouble.md
      - alert: TidegateDetectionSlow
        expr: >-
          increase(tidegate_detection_seconds_count{kind=~"region|provider",found="down"}[30m])
          - ignoring(le) increase(tidegate_detection_seconds_bucket{kind=~"region|provider",found="down",le="3"}[30m]) > 0.5
        labels: { severity: ticket }
        annotations:
          summary: "A {{ $labels.kind }} was declared down over 3 s after probers in two providers agreed"
          description: Measured at {{ $labels.instance }}. The verdict is in effect and traffic has moved.
          runbook: docs/runbooks/slow-detection.md
      - alert: TidegateProberDoubtedLong
        expr: increase(tidegate_prober_self_doubt_seconds_total[1h]) > 300
        labels: { severity: ticket }
        annotations:
          summary: "Prober {{ $labels.instance }} had poor local health for {{ $value | humanizeDuration }} of the last hour"
          description: It did not vote during that time. Its host or network is unstable.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateGossipDeaf
        expr: sum by (instance, reason) (increase(tidegate_gossip_dropped_total{reason="unknown_member"}[10m])) > 50
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} dropped {{ printf "%.0f" $value }} datagrams from members: {{ $labels.reason }}'
          description: It does not know the members that they name, so it ignores them.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateGossipForged
        expr: sum by (instance) (increase(tidegate_gossip_dropped_total{reason=~"forged|unknown_key|replayed|flood"}[10m])) > 100
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} dropped {{ $value | humanize }} untrusted datagrams"
          description: Some members do not have a new key yet, or an unauthenticated peer is sending to the port.
          runbook: docs/runbooks/keyring.md

      - alert: TidegateKeyringRefused
        expr: increase(tidegate_gossip_keyrings_total{outcome="refused"}[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} rejected a changed keyring file"
          description: It keeps using the previous keys. Its log shows what is wrong with the file.
          runbook: docs/runbooks/keyring.md

  - name: tidegate-edges
    rules:
      - alert: TidegateEdgesBehind
        expr: tidegate_edges_behind > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} edges have not acknowledged the committed plan"
          description: These proxies have an older plan. After an outage, they may keep sending requests to the failed region.
          runbook: docs/runbooks/nack.md
      - alert: TidegateNack
        expr: increase(tidegate_nacks_total[10m]) > 0
        labels: { severity: page }
        annotations:
          summary: 'Edges rejected {{ printf "%.0f" $value }} updates from {{ $labels.instance }}'
          description: The last good resources stay active. `tidegate edges` shows each edge's error.
          runbook: docs/runbooks/nack.md
      - alert: TidegateConfigRolledBack
        expr: increase(tidegate_rollouts_total{outcome="rolled_back"}[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: A configuration was rolled back on its canary edge
          description: Only that one proxy received it. `tidegate config history` shows the reason.
          runbook: docs/runbooks/bad-rollout.md
      - alert: TidegateNoEdges
        expr: sum(tidegate_edges_connected) == 0 unless min(tidegate_observing) == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: No edge is connected to any server
          description: New plans are not reaching any proxy.
          runbook: docs/runbooks/control-plane-dead.md
      - alert: TidegateEdgeAlone
        expr: tidegate_edge_ads_connected == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The edge {{ $labels.instance }} has no control plane"
          description: It keeps serving the last known good state.
          runbook: docs/runbooks/control-plane-dead.md
      - alert: TidegateEdgeStateNotKept
        expr: increase(tidegate_edge_last_known_good_errors_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "The edge {{ $labels.instance }} cannot write its last known good state"
          description: If it restarts without a server, it will have an older state or none.
          runbook: docs/runbooks/control-plane-dead.md
      - alert: TidegateDatabaseDown
        expr: tidegate_databases_down > 0
        for: 15s
        labels: { severity: page }
        annotations:
          summary: A database is not accepting writes
          description: "`tidegate replicas` shows the database, the cause and the remedy."
          runbook: docs/runbooks/database-down.md
      - alert: TidegateSecondWriter
        expr: tidegate_databases_second_writers > 0
        for: 15s
        labels: { severity: page }
        annotations:
          summary: An external database has a second writer
          description: "`tidegate replicas` names the member, which gets no route."
          runbook: docs/runbooks/second-writer.md
      - alert: TidegateDatabaseAtRisk
        expr: tidegate_databases_at_risk > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A database would not survive another failure
          description: "It is still serving. `tidegate replicas` shows the database and what is missing."
          runbook: docs/runbooks/database-at-risk.md
  - name: tidegate-dns
    rules:
      - alert: TidegateEdgeDown
        expr: tidegate_group_health{health="down"} == 1
        labels: { severity: page }
        annotations:
          summary: "The client group {{ $labels.group }} is down"
          description: Probers cannot reach its public addresses. Each DNS name that has another usable group leads there instead.
          runbook: docs/runbooks/edge-down.md
      - alert: TidegateEdgeCannotServe
        expr: tidegate_group_unserved_names > 0
        labels: { severity: page }
        annotations:
          summary: "The client group {{ $labels.group }} is alive but cannot serve"
          description: Its certificate is wrong, or it reaches no backend. It leaves DNS while another group serves the name.
          runbook: docs/runbooks/edge-cannot-serve.md
      - alert: TidegateUsersMissing
        expr: tidegate_name_users_missing == 1
        labels: { severity: page }
        annotations:
          summary: "Users of {{ $labels.name }} do not arrive at their new edge"
          description: The requests that left one edge have not appeared at another, so the move is undone and held.
          runbook: docs/runbooks/users-missing.md
      - alert: TidegateRequestsFail
        expr: tidegate_service_failing == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Requests to {{ $labels.service }} fail"
          description: At least 5 % of its requests fail for clients, after retries. `tidegate problems` shows what is known.
          runbook: docs/runbooks/requests-fail.md
      - alert: TidegateNameFailsOpen
        expr: tidegate_alarms{kind="name_fails_open"} > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} DNS names have no usable edge"
          description: They lead to their permitted edges although none is usable, so their clients may get no response.
          runbook: docs/runbooks/name-fails-open.md
      - alert: TidegateNameForbidden
        expr: tidegate_alarms{kind="name_forbidden"} > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} DNS names have no permitted edge"
          description: dns-server gives no address for them. A DNS provider may still give out the forbidden edges.
          runbook: docs/runbooks/name-forbidden.md
      - alert: TidegateDnsServerSilent
        # A DNS server follows one cell, so the servers of other cells report it as not connected.
        expr: max by (dns_server) (tidegate_dns_server_connected) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The DNS server {{ $labels.dns_server }} is connected to no server"
          description: If it is running, it answers from its saved table. Drains and residency changes do not reach it.
          runbook: docs/runbooks/dns-server-silent.md
      - alert: TidegateDnsServerBehind
        expr: max by (dns_server) (tidegate_dns_server_behind) == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "The DNS server {{ $labels.dns_server }} has not accepted the committed plan"
          description: It answers from an older table. `tidegate dns` shows its error.
          runbook: docs/runbooks/dns-server-silent.md
      - alert: TidegateDnsServerNoTable
        expr: tidegate_dns_table_loaded == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The DNS server {{ $labels.instance }} has no table"
          description: It has no zone to answer for, so resolvers depend on the zone's other servers.
          runbook: docs/runbooks/dns-server-no-table.md
      - alert: TidegateDnsTableNotSaved
        expr: increase(tidegate_dns_save_failures_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "The DNS server {{ $labels.instance }} cannot save its table"
          description: If it restarts without a server, it will have an older table or none.
          runbook: docs/runbooks/dns-server-no-table.md
      - alert: TidegateDnsServerNoLeader
        expr: tidegate_dns_own_probes_in_use == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The DNS server {{ $labels.instance }} hears of no leader"
          description: It chooses among the permitted edges by its own probes, without a quorum. No pods are started for the clients that it moves.
          runbook: docs/runbooks/dns-server-no-leader.md
      - alert: TidegateDnsGeographyMissing
        expr: tidegate_dns_geography_missing == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The DNS server {{ $labels.instance }} has no geography file"
          description: A zone has `geography`, but this server's answers ignore the client's location. Start it with --geography.
          runbook: docs/how-to/dns-server.md
  - name: tidegate-runs
    rules:
      - alert: TidegateRunLate
        expr: tidegate_runs_late > 0
        labels: { severity: page }
        annotations:
          summary: A run has not started
          description: "It waits for a cluster or for the store. `tidegate check` shows the cause."
          runbook: docs/runbooks/run-late.md
      # An agent that is cut off from the servers does not learn that another cluster has started the run.
      - alert: TidegateRunWaiting
        expr: >-
          max by (run) (tidegate_cluster_agent_run_waiting_seconds) > 120
          unless on (run) max_over_time(tidegate_cluster_agent_run_started[1h])
        labels: { severity: page }
        annotations:
          summary: "The run {{ $labels.run }} has not started"
          description: Its Jobs are still suspended. Without a leader and its store, no run starts.
          runbook: docs/runbooks/run-waiting.md
      - alert: TidegateRunSkipped
        expr: tidegate_runs_skipped > 0
        labels: { severity: page }
        annotations:
          summary: A run was skipped
          description: "Tidegate will not start it, and keeps its suspended Jobs. `tidegate check` shows the cause."
          runbook: docs/runbooks/run-skipped.md
      - alert: TidegateRunStranded
        expr: tidegate_runs_stranded > 0
        labels: { severity: page }
        annotations:
          summary: A run is stuck in its cluster
          description: "It moves only when an admin attests that it has stopped. `tidegate check` shows the cause."
          runbook: docs/runbooks/run-stranded.md
      - alert: TidegateRunUngranted
        expr: tidegate_runs_ungranted > 0
        labels: { severity: page }
        annotations:
          summary: A run started without a grant
          description: "It may be running in two clusters. `tidegate check` shows the cause."
          runbook: docs/runbooks/run-ungranted.md
      - alert: TidegateRunFailed
        expr: tidegate_runs_failed > 0
        labels: { severity: page }
        annotations:
          summary: A run ended unfinished
          description: "Tidegate does not repeat it. `tidegate check` shows the cause."
          runbook: docs/runbooks/run-failed.md
      - alert: TidegateCronJobUnusable
        expr: tidegate_runs_unusable > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A CronJob cannot be used
          description: "Its next run may be late or doubled. `tidegate check` shows the cause."
          runbook: docs/runbooks/cronjob-unusable.md
  - name: tidegate-volumes
    rules:
      - alert: TidegateVolumeBlocked
        expr: tidegate_volumes_blocked > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: A workload's volumes cannot get to where they are needed
          description: "The workload may be down. `tidegate volumes` shows the cause."
          runbook: docs/runbooks/volume-blocked.md
      - alert: TidegateVolumeAtRisk
        expr: tidegate_volumes_at_risk > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: A workload's volumes could not fail over, or have a copy in a forbidden place
          description: "It is still serving. `tidegate volumes` shows what is missing."
          runbook: docs/runbooks/volume-at-risk.md
  - name: tidegate-cost
    rules:
      - alert: TidegateFeedFailing
        expr: tidegate_cost_feeds_failing > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: A price, carbon, demand or eviction feed is failing
          description: "Its last values are used while they are fresh. `tidegate cost feeds` shows the cause."
          runbook: docs/runbooks/feeds.md
      - alert: TidegatePricesStale
        expr: tidegate_cost_pools_stale > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: A price or carbon value of a pool is stale or missing
          description: "Cost moves to and from that region are suspended. Moves away from outages continue."
          runbook: docs/runbooks/feeds.md
      - alert: TidegateReadingsNotBelieved
        expr: increase(tidegate_cost_readings_total{outcome!~"believed|late"}[70m]) > 0
        for: 90m
        labels: { severity: ticket }
        annotations:
          summary: Feed readings are inconsistent with the fleet
          description: "`tidegate cost feeds` lists the rejected readings."
          runbook: docs/runbooks/unbelieved.md
      - alert: TidegateBudgetPassed
        expr: tidegate_cost_budgets_passed > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A service is over a monthly budget
          description: "No requests are rejected because of it. `tidegate cost report` shows the service."
          runbook: docs/runbooks/budget.md
      - alert: TidegateEvictionsGoOn
        expr: tidegate_cost_endpoints_evicted > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: Instances have been under eviction notices for 15 minutes
          description: "They receive no traffic. Check that the remaining instances can carry the load."
          runbook: docs/runbooks/eviction.md
      - alert: TidegateBooksNotKept
        expr: tidegate_cost_unkept > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: Cost state or history cannot be written
          description: "A restart would lose the unwritten data."
          runbook: docs/runbooks/books.md
