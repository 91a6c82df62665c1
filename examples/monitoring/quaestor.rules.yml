# What to be woken by (severity: critical), and what to look at in the morning (severity: warning).
groups:
  - name: quaestor
    rules:
      - alert: QuaestorClusterGone
        expr: up{job="quaestor"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The cluster at {{ $labels.instance }} does not answer
          description: >-
            Its host is down or cannot be reached, or the cluster has stopped there. Its members may still run.
            On the host, `quaestor status` says whether the cluster runs, and `quaestor events` why it stopped.
            `quaestor cluster` starts it again, and adopts members that still run.

      - alert: QuaestorCallsLost
        # The problem may change between these three while the calls stay lost.
        expr: max without (problem) (quaestor_service_problem{problem=~"failing|too_slow|overloaded"}) == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} at {{ $labels.instance }} loses calls"
          description: >-
            They fail, expire or wait too long. `quaestor explain {{ $labels.service }}` shows which of these, who holds
            the slots, and what to do.

      - alert: QuaestorCallsStalled
        expr: max without (problem) (quaestor_service_problem{problem=~"stalled|no_member"}) == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} at {{ $labels.instance }} answers no calls"
          description: >-
            It has no member, or none is free. `quaestor explain {{ $labels.service }}` shows which calls hold the slots.
            If they are stuck, restart their members.

      - alert: QuaestorBadInput
        expr: quaestor_service_problem{problem="bad_input"} == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} at {{ $labels.instance }} gets bad input from one caller"
          description: >-
            That caller's calls fail, and those of others are answered. `quaestor explain {{ $labels.service }}` names it.

      - alert: QuaestorQueueMisplaced
        expr: max without (problem) (quaestor_service_problem{problem=~"two_queues|idle_slots"}) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} at {{ $labels.instance }} has two queues, or leaves slots idle"
          description: >-
            A firewall or a long way lies between its queue, its clients and its members.
            `quaestor explain {{ $labels.service }}` says where.

      - alert: QuaestorMemberGivenUp
        expr: quaestor_member_state{state="failed"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.member }} at {{ $labels.instance }} was given up"
          description: >-
            It has failed too often, and is not started again. `quaestor explain {{ $labels.member }}` shows why, with its
            last output. When the cause is gone, `quaestor start {{ $labels.member }}` tries again.

      - alert: QuaestorMemberCrashed
        expr: >-
          quaestor_member_problem == 1 and on (job, instance, member) quaestor_member_state{state="stopped"} == 1
          unless on (job, instance, agent) quaestor_job_failing
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.member }} at {{ $labels.instance }} has failed, and is not restarted"
          description: >-
            It has `restart: temporary`. `quaestor explain {{ $labels.member }}` shows why it has ended, and
            `quaestor start {{ $labels.member }}` starts it again.

      - alert: QuaestorHostProblem
        expr: quaestor_host_problem == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.part }} of the cluster at {{ $labels.instance }} has a problem"
          description: >-
            A disk is full or cannot be written, or the launcher was killed. `quaestor doctor` on the host says what to do.

      - alert: QuaestorMemberNotServing
        expr: >-
          max by (job, instance, agent, member)
          (quaestor_member_state{state!~"serving|drained|stopped|failed"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.member }} at {{ $labels.instance }} has not served for 5 minutes"
          description: >-
            It should serve, and clients get other members, if there are any. `quaestor explain {{ $labels.member }}` shows
            what it waits for, or why it fails.

      - alert: QuaestorMemberRestarts
        expr: >-
          sum by (job, instance, agent, member)
          (increase(quaestor_member_restarts_total{reason!="replaced"}[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} at {{ $labels.instance }} fails again and again"
          description: >-
            It was restarted {{ $value | printf "%.0f" }} times in 15 minutes. `quaestor explain {{ $labels.member }}` shows
            the last reason, `quaestor events {{ $labels.member }}` all of them, and `quaestor logs {{ $labels.member }}` its
            output.

      - alert: QuaestorJobFailed
        expr: quaestor_job_failing == 1
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.agent }} at {{ $labels.instance }} has failed"
          description: >-
            A run has failed or was missed, and none has succeeded since. `quaestor explain {{ $labels.agent }}` shows its last
            runs and its output. When the cause is gone, `quaestor run-now {{ $labels.agent }}` runs it again.

      - alert: QuaestorHostLost
        expr: >-
          min by (cluster, host)
          (quaestor_host_joined * on (job, instance) group_left (cluster) quaestor_build_info) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Host {{ $labels.host }} of cluster {{ $labels.cluster }} is lost
          description: >-
            At least one other host does not reach it. Its floating members move to other hosts, its other members are
            missing. `quaestor hosts` on any host shows which hosts see each other. Check the machine, its network, and the
            cluster there.

      - alert: QuaestorEtcdAway
        expr: quaestor_registry_state{state=~"degraded|fallback"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster at {{ $labels.instance }} cannot use etcd
          description: >-
            Its clients still get the locations that were known before, and do not learn of changes on other hosts.
            Floating members may have ended. `quaestor status` shows the reason, and `quaestor doctor` checks each etcd.

      - alert: QuaestorConfigurationRolledBack
        expr: quaestor_configuration_result{result=~"rolled_back|paused"} == 1
        labels: {severity: warning}
        annotations:
          summary: The last configuration has failed at {{ $labels.instance }}
          description: >-
            Members did not serve with it, so it was {{ if eq $labels.result "paused" }}stopped halfway, and waits for a
            person{{ else }}rolled back, and the previous one is in force{{ end }}. `quaestor history` shows the reason.
            Correct the files, and apply them.

      - alert: QuaestorCertificateExpires
        # A tenth of its validity is left, and at most 30 days.
        expr: >-
          quaestor_certificate_not_after_timestamp_seconds - time() < clamp_max(
          (quaestor_certificate_not_after_timestamp_seconds - quaestor_certificate_not_before_timestamp_seconds) / 10,
          30 * 86400)
        labels: {severity: warning}
        annotations:
          summary: A certificate at {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: >-
            Afterwards, clients refuse the connection. Write a new certificate and its key to the same files,
            {{ $labels.file }}. They take effect without a restart.

      - alert: QuaestorNoLocations
        # A cluster that has never had a location in the last day has no services. Members on demand may all rest, and
        # the first one needs time to start.
        expr: >-
          quaestor_registry_locations == 0
          and on (job, instance) max_over_time(quaestor_registry_locations[1d]) > 0
          unless on (job) max_over_time(quaestor_members_resting[10m]) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The balancer at {{ $labels.instance }} has no locations
          description: >-
            No member of any service is registered, so no client can be served. `quaestor status` shows the members, and
            `quaestor registry list` what is registered.

      - alert: QuaestorClientsGetNothing
        expr: sum by (job, instance) (rate(quaestor_discover_empty_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The balancer at {{ $labels.instance }} answers clients without a location
          description: >-
            {{ $value | printf "%.2g" }} requests a second get none. Either a service has no healthy member, or a client asks
            for a name that does not exist. `quaestor registry list` shows the names, and `quaestor explain SERVICE` why its
            members are left out.
