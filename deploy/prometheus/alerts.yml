# Alert rules for Tidegate. `promtool check rules alerts.yml` and `promtool test rules alerts_test.yml` check them.
#
# severity: page wakes a person; ticket waits for the morning. `runbook` is a path in the Tidegate repository.
# Every metric here is exported by `xds-server` (/metrics of the operator API), `health-prober` (--metrics) or
# `edge-proxy` (--admin).
groups:
  - name: tidegate-control
    rules:
      - alert: TidegateServerSilent
        expr: time() - tidegate_last_cycle_timestamp_seconds > 15
        for: 15s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has run no cycle for {{ $value | humanizeDuration }}"
          description: Nothing is decided there. Edges keep what they have.
          runbook: docs/runbooks/control-plane-dead.md
      - alert: TidegateNoServer
        expr: absent(tidegate_last_cycle_timestamp_seconds)
        for: 1m
        labels: { severity: page }
        annotations:
          summary: No Tidegate server is scraped
          description: Nothing is decided. Edges keep what they have.
          runbook: docs/runbooks/control-plane-dead.md
      - alert: TidegateNoDriver
        expr: max(tidegate_drives) == 0
        for: 10s
        labels: { severity: page }
        annotations:
          summary: None of the Tidegate servers drives
          description: The committed plan is served and nothing is decided. Another server should have taken over by now.
          runbook: docs/runbooks/no-driver.md
      - alert: TidegateServerUnheard
        expr: tidegate_servers_unheard > 0
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} does not hear {{ $value }} other servers"
          description: What their edges see is not known there. A drain waits for its whole grace.
          runbook: docs/runbooks/server-unheard.md
      - alert: TidegateGenerationsApart
        expr: tidegate_server_generations_apart_milliseconds > 5000
        labels: { severity: page }
        annotations:
          summary: "Another server serves another generation than {{ $labels.instance }}"
          description: Some edges follow an older plan. After an outage that means failing requests.
          runbook: docs/runbooks/server-unheard.md
      - alert: TidegateClocksApart
        expr: tidegate_clocks_apart_milliseconds > 500
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The clocks of two servers or probers are {{ $value }} ms apart"
          description: Measured by {{ $labels.instance }}; `tidegate check` names them. Freezes and ends of overrides go by the driver's clock.
          runbook: docs/runbooks/clock-skew.md
      - alert: TidegateVersionsMixed
        expr: tidegate_versions > 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "Servers and probers run {{ $value }} versions, says {{ $labels.instance }}"
          description: An upgrade was begun and not ended. An older server may be unable to read what a newer one writes.
          runbook: docs/runbooks/mixed-versions.md
      - alert: TidegateCertificateEnds
        expr: tidegate_certificate_ends_timestamp_seconds - time() < 21 * 86400
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A certificate of {{ $labels.instance }} ({{ $labels.of }}) ends within three weeks"
          description: When it has ended, no new connection with it succeeds. Those that stand go on.
          runbook: docs/runbooks/certificates.md
      - alert: TidegateCertificateEndsNow
        expr: tidegate_certificate_ends_timestamp_seconds - time() < 3 * 86400
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "A certificate of {{ $labels.instance }} ({{ $labels.of }}) ends within three days, or has ended"
          description: When it has ended, no new connection with it succeeds. Those that stand go on.
          runbook: docs/runbooks/certificates.md
      - alert: TidegateCertificateRefused
        expr: tidegate_certificate_files_refused == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} refuses the certificates in its files"
          description: It goes on with those before them, if it had any. Its log names the file and the mend.
          runbook: docs/runbooks/certificates.md
      - alert: TidegateStoreNotWell
        expr: tidegate_store_well == 0 unless tidegate_store_away == 1
        for: 15s
        labels: { severity: page }
        annotations:
          summary: The store of {{ $labels.instance }} refuses writes
          description: Safety moves are still recorded while the reserve lasts, on a disk or of the quota of an etcd. After that nothing is decided.
          runbook: docs/runbooks/store-full.md
      - alert: TidegateStoreAway
        expr: tidegate_store_away == 1
        for: 15s
        labels: { severity: page }
        annotations:
          summary: The store of {{ $labels.instance }} does not answer
          description: Nothing is decided there, safety moves included. Edges keep what they have. Another server drives if the store answers it.
          runbook: docs/runbooks/store-away.md
      - alert: TidegateStoreFilling
        # A directory has no quota, and of some an etcd's is not known.
        expr: tidegate_store_file_bytes / (tidegate_store_quota_bytes > 0) > 0.7
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The etcd under {{ $labels.instance }} has {{ $value | humanizePercentage }} of its quota"
          description: From 85 % on it keeps nothing but safety moves. The record only grows, so this does not pass by itself.
          runbook: docs/runbooks/store-full.md
      - alert: TidegateBackupOld
        # A server forgets with its end when the last one was taken; Prometheus does not. A new fleet has none, and is told so too.
        expr: max(max_over_time(tidegate_last_backup_seconds[7d])) < time() - 7 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: No backup of the store was taken in the last 7 days
          description: A store that is lost comes back as it was at the last one. `tidegate store backup FILE` takes one while everything runs.
          runbook: docs/runbooks/restore.md
      - alert: TidegateJournalDropped
        expr: increase(tidegate_journal_entries_dropped_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} could not keep {{ printf "%.0f" $value }} journal entries'
          description: The journal has a hole. Decisions still replay; single events are missing.
          runbook: docs/runbooks/store-full.md
      - alert: TidegatePublishFailed
        expr: increase(tidegate_publish_failures_total[10m]) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} committed a plan that it could not publish"
          description: The plan before stays with the edges. The log names the cause, often a host name that does not resolve.
          runbook: docs/runbooks/publish-failed.md
      - alert: TidegatePlanRefused
        expr: increase(tidegate_plans_refused_total[10m]) > 0 or increase(tidegate_plans_held_total[10m]) > 0 or tidegate_alarms{kind="plan_refused"} > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} refused a plan"
          description: The linter found a fault in it, or the store did not keep it. The plan before stands.
          runbook: docs/runbooks/plan-refused.md
      - alert: TidegateAutomationOff
        expr: tidegate_automation_on == 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "Automation of {{ $labels.kind }} moves is off at {{ $labels.instance }}"
          description: With safety off an outage moves nothing.
          runbook: docs/runbooks/automation-off.md
      - alert: TidegateSafetyAutomationOff
        expr: tidegate_automation_on{kind="safety"} == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Safety moves are switched off at {{ $labels.instance }}"
          description: An outage moves nothing until someone runs `tidegate automation resume --reason "..."`.
          runbook: docs/runbooks/automation-off.md
      - alert: TidegateOverrideEndsSoon
        expr: 0 < tidegate_override_ends_timestamp_seconds - time() < 900
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.kind }} at {{ $labels.instance }} ends by itself in {{ $value | humanizeDuration }}"
          description: Whoever set it may no longer be looking. What it held back moves after that.
          runbook: docs/runbooks/override-ends.md
      - alert: TidegatePlacesUnresolved
        expr: tidegate_places_unresolved > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} places of services have no address at {{ $labels.instance }}"
          description: None of their host names has ever been resolved. Requests that are sent there fail.
          runbook: docs/runbooks/publish-failed.md
      - alert: TidegateSeriesDropped
        expr: tidegate_series_dropped > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} leaves out {{ $value }} series: too many classes, groups and regions"
          description: Shares of some splits are not exported. `tidegate splits` shows all.
          runbook: docs/operations.md

      - alert: TidegateAlertmanagerSilent
        expr: tidegate_alertmanagers_failing > 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} Alertmanagers do not take the alerts of {{ $labels.instance }}"
          description: If Prometheus is lost too, an outage wakes nobody by this way.
          runbook: docs/runbooks/paging.md

  - name: tidegate-verdicts
    rules:
      - alert: TidegateProviderDown
        expr: tidegate_provider_down == 1
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.provider }} is down"
          description: Their traffic has been moved already, where permitted places have room.
          runbook: docs/runbooks/provider-down.md
      - alert: TidegateRegionDown
        # Its provider's name lets the alert of a dead provider stand for its regions.
        expr: label_replace(tidegate_region_down == 1, "provider", "$1", "region", "(.+)/.+")
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.region }} is down"
          description: Its traffic has been moved already, where permitted places have room.
          runbook: docs/runbooks/region-down.md
      - alert: TidegatePlaceFailing
        expr: >-
          tidegate_endpoints{health="down"} > 0
          unless on (instance, region) tidegate_region_down == 1
          unless on (instance, service, region) tidegate_endpoints{health!="down"} > 0
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.service }} is down in {{ $labels.region }}, and the region is not"
          description: Its weight has left the place. Edges or probers find every endpoint of the service there failing.
          runbook: docs/runbooks/lying-health-path.md
      - alert: TidegatePlaceGray
        expr: tidegate_endpoints{health="degraded"} > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} endpoints of {{ $labels.service }} in {{ $labels.region }} err or are slow"
          description: Their weight leaves in steps while a sibling serves well. `tidegate verdicts` says who finds them so.
          runbook: docs/runbooks/gray.md
      - alert: TidegateAllDown
        expr: tidegate_alarms{kind="all_down"} > 0
        labels: { severity: page }
        annotations:
          summary: "Every permitted place of {{ $value }} classes is down or unknown"
          description: The weights from before stay. Suspect the health check first.
          runbook: docs/runbooks/all-down.md
      - alert: TidegateNoPlace
        expr: tidegate_alarms{kind="no_place"} > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} classes have no place where they may be served"
          description: Their requests are answered 503.
          runbook: docs/runbooks/no-place.md
      - alert: TidegateDoubt
        expr: tidegate_alarms{kind="doubt"} > 0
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
          description: The survivors cannot hold everything within their limits.
          runbook: docs/runbooks/shedding.md
      - alert: TidegateClusterUnreachable
        expr: tidegate_cluster_api_age_milliseconds > 15000
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Cluster {{ $labels.cluster }} does not report"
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
          description: They get no traffic from Tidegate, but they may read the class's data by themselves.
          runbook: docs/runbooks/forbidden-pods.md
      - alert: TidegateLongUnknown
        expr: tidegate_alarms{kind="long_unknown"} > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} regions have been unknown for too long"
          description: Their weights are held. An outage there would not be seen.
          runbook: docs/runbooks/long-unknown.md

  - name: tidegate-senses
    rules:
      - alert: TidegateVantageSilent
        expr: tidegate_vantage_report_age_milliseconds > 10000 or tidegate_vantage_report_age_milliseconds < 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "No fresh report of vantage {{ $labels.vantage }} at {{ $labels.instance }}"
          description: It does not vote. `tidegate config check DIR` says how many may be silent.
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
          description: Most verdicts become unknown. Weights are held and an outage is not seen.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateProberDoubtsItself
        expr: tidegate_prober_self_doubt == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The prober {{ $labels.instance }} doubts what it sees"
          description: It reaches too few references, or its machine stands still now and then. It does not vote.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateProberCutOff
        expr: tidegate_alarms{kind="cut_off"} > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} probers are cut off, says {{ $labels.instance }}"
          description: They contradict all others, or reach no reference. Their votes do not count.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateGossipCut
        expr: tidegate_gossip_cut_members > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has lost {{ $value }} probers whose places are well"
          description: Its gossip is cut, or they were stopped. They do not vote; nothing moves.
          runbook: docs/runbooks/gossip-cut.md
      - alert: TidegatePathFailing
        expr: tidegate_path_failing == 1
        for: 30s
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.region }} is not reached from {{ $labels.from }}"
          description: Others see it well. If this is a client group, its weights have left the region.
          runbook: docs/runbooks/path-failure.md
      - alert: TidegateProblemFollowed
        expr: tidegate_alarms{kind="problem_followed"} > 0
        labels: { severity: page }
        annotations:
          summary: "What failed in one place came along when its traffic left"
          description: The fault is the requests' or the load's. What left a gray place comes back; no further place is left for it.
          runbook: docs/runbooks/problem-followed.md
      - alert: TidegateProviderApiTrouble
        expr: tidegate_provider_api_trouble == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The API of {{ $labels.provider }} is in trouble"
          description: It keeps its traffic. Only safety moves change what it carries.
          runbook: docs/runbooks/api-trouble.md
      - alert: TidegateDetectionSlow
        expr: >-
          increase(tidegate_detection_seconds_count{kind=~"region|provider",found="down"}[30m])
          - ignoring(le) increase(tidegate_detection_seconds_bucket{kind=~"region|provider",found="down",le="3"}[30m]) > 0.5
        labels: { severity: ticket }
        annotations:
          summary: "A {{ $labels.kind }} was called down over 3 s after probers of two providers had agreed on it"
          description: Measured at {{ $labels.instance }}. The verdict stands and its traffic has moved.
          runbook: docs/runbooks/slow-detection.md
      - alert: TidegateProberDoubtedLong
        expr: increase(tidegate_prober_self_doubt_seconds_total[1h]) > 300
        labels: { severity: ticket }
        annotations:
          summary: "The prober {{ $labels.instance }} has doubted itself for {{ $value | humanizeDuration }} of the last hour"
          description: It did not vote for so long. Its machine or its network comes and goes.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateGossipDeaf
        expr: sum by (instance, reason) (increase(tidegate_gossip_dropped_total{reason=~"old_format|unknown_member"}[10m])) > 50
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} dropped {{ printf "%.0f" $value }} datagrams of members: {{ $labels.reason }}'
          description: Members of another version are silently deaf to each other.
          runbook: docs/runbooks/prober-not-eligible.md
      - alert: TidegateGossipForged
        expr: sum by (instance) (increase(tidegate_gossip_dropped_total{reason=~"forged|unknown_key|replayed|flood"}[10m])) > 100
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} dropped {{ $value | humanize }} datagrams that it could not trust"
          description: A key that not all members hold yet, or somebody else on the port.
          runbook: docs/runbooks/keyring.md

      - alert: TidegateKeyringRefused
        expr: increase(tidegate_gossip_keyrings_total{outcome="refused"}[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} refused a changed keyring file"
          description: It goes on with the keys from before. Its log says what is wrong with the file.
          runbook: docs/runbooks/keyring.md

  - name: tidegate-edges
    rules:
      - alert: TidegateEdgesBehind
        expr: tidegate_edges_behind > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} edges have not taken the committed plan"
          description: They go on with an older one. After an outage that means failing requests.
          runbook: docs/runbooks/nack.md
      - alert: TidegateNack
        expr: increase(tidegate_nacks_total[10m]) > 0
        labels: { severity: page }
        annotations:
          summary: 'Edges refused {{ printf "%.0f" $value }} updates of {{ $labels.instance }}'
          description: The last good resources stay. `tidegate edges` shows the edge's own words.
          runbook: docs/runbooks/nack.md
      - alert: TidegateConfigRolledBack
        expr: increase(tidegate_rollouts_total{outcome="rolled_back"}[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: A configuration was rolled back at the edge that tried it
          description: All other edges have what they had. `tidegate config history` says why.
          runbook: docs/runbooks/bad-rollout.md
      - alert: TidegateNoEdges
        expr: sum(tidegate_edges_connected) == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: No edge is connected to any server
          description: Decisions reach nobody.
          runbook: docs/runbooks/control-plane-dead.md
      - alert: TidegateEdgeAlone
        expr: tidegate_edge_ads_connected == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The edge {{ $labels.instance }} has no control plane"
          description: It goes on with the last known good state.
          runbook: docs/runbooks/control-plane-dead.md
      - alert: TidegateEdgeStateNotKept
        expr: increase(tidegate_edge_last_known_good_errors_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "The edge {{ $labels.instance }} cannot write its last known good state"
          description: After a restart without a server it would begin from an older state, or from none.
          runbook: docs/runbooks/control-plane-dead.md
      - alert: TidegateDatabaseDown
        expr: tidegate_databases_down > 0
        for: 15s
        labels: { severity: page }
        annotations:
          summary: A database takes no writes
          description: "`tidegate replicas` says which, why, and what lifts it."
          runbook: docs/runbooks/database-down.md
      - alert: TidegateDatabaseAtRisk
        expr: tidegate_databases_at_risk > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A database would not outlive the next fault
          description: "It serves. `tidegate replicas` says which, and what is missing."
          runbook: docs/runbooks/database-at-risk.md
  - name: tidegate-cost
    rules:
      - alert: TidegateFeedFailing
        expr: tidegate_cost_feeds_failing > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: A feed of prices, carbon, demand or evictions fails
          description: "Its last figures stand while they are fresh. `tidegate cost feeds` says why."
          runbook: docs/runbooks/feeds.md
      - alert: TidegatePricesStale
        expr: tidegate_cost_pools_stale > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: A figure of a pool is stale or missing
          description: "Money moves nothing to or from there. Safety moves go on."
          runbook: docs/runbooks/feeds.md
      - alert: TidegateReadingsNotBelieved
        expr: increase(tidegate_cost_readings_total{outcome!~"believed|late"}[70m]) > 0
        for: 90m
        labels: { severity: ticket }
        annotations:
          summary: Readings of a feed do not fit the fleet
          description: "`tidegate cost feeds` says which."
          runbook: docs/runbooks/unbelieved.md
      - alert: TidegateBudgetPassed
        expr: tidegate_cost_budgets_passed > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A service is over a budget of this month
          description: "No request is refused for it. `tidegate cost report` says which."
          runbook: docs/runbooks/budget.md
      - alert: TidegateEvictionsGoOn
        expr: tidegate_cost_endpoints_evicted > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: Machines have been under notices of eviction for 15 minutes
          description: "They carry nothing. Look whether the rest has room."
          runbook: docs/runbooks/eviction.md
      - alert: TidegateBooksNotKept
        expr: tidegate_cost_unkept > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: The books of weighing, or the history, cannot be written
          description: "A restart would lose them."
          runbook: docs/runbooks/books.md
