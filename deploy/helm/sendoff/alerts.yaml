# Prometheus alert rules for the relays of one outbox, scraped as the job "sendoff".
# Load this file with `rule_files`. The Helm chart renders it with the job of its release.
groups:
  - name: sendoff
    rules:
      - alert: NoRelayReady
        expr: absent(sendoff_ready{job="sendoff"} == 1)
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "No relay is running and connected to the database" }
      - alert: NoLaneOwner
        expr: sum(sendoff_relay_lanes_owned{job="sendoff"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "No relay owns a lane" }
      - alert: OutboxStalled
        # In a quiet outbox, one failing message is a stall too. That is left to MessageKeepsFailing.
        expr: >-
          max by (cause) (sendoff_stalled{job="sendoff", cause!~"paused|publish"}) > 0
          or max by (cause) (sendoff_stalled{job="sendoff", cause="publish"}) > 0 and on () (
            sendoff_outbox_retrying_messages{job="sendoff"} > 1
            or sendoff_outbox_due_messages{job="sendoff"} > 10
            or sendoff_outbox_held_messages{job="sendoff"} > 10
          )
        labels: { severity: critical }
        annotations: { summary: "Delivery has stalled: {{ $labels.cause }}" }
      - alert: OutboxTargetDown
        expr: max by (target) (sendoff_relay_target_down{job="sendoff"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.target }} is unavailable" }
      - alert: MessageKeepsFailing
        expr: max(sendoff_stalled{job="sendoff", cause="publish"}) > 0
        labels: { severity: warning }
        annotations: { summary: "A message keeps failing, and no other has been published since" }
      - alert: OutboxLags
        expr: max(sendoff_outbox_oldest_due_age_seconds{job="sendoff"}) > 300
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "A message has been due for {{ $value | humanizeDuration }}" }
      - alert: OutboxQuarantine
        expr: max(sendoff_outbox_quarantined_messages{job="sendoff"}) > 0
        labels: { severity: warning }
        annotations: { summary: "Messages in quarantine: {{ $value }}" }
      - alert: OutboxHidesRows
        expr: max(sendoff_outbox_hidden_messages{job="sendoff"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "Rows that the relay passes over: {{ $value }}" }
      - alert: InboxQuarantine
        expr: max(sendoff_inbox_quarantined_messages{job="sendoff"}) > 0
        labels: { severity: warning }
        annotations: { summary: "Messages that consumers have quarantined: {{ $value }}" }
      - alert: PublishesFail
        expr: sum(rate(sendoff_relay_publishes_failed_total{job="sendoff"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "More than one publish per second is failing" }
      - alert: RelayIsFenced
        expr: increase(sendoff_relay_verdicts_fenced_total{job="sendoff"}[10m]) > 0
        labels: { severity: warning }
        annotations: { summary: "A relay lost its lease: it was paused, swapping or overloaded" }
      - alert: WalSlotLags
        expr: max by (slot) (sendoff_wal_lag_seconds{job="sendoff"}) > 300
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "Slot {{ $labels.slot }} is {{ $value | humanizeDuration }} behind, and retains WAL" }
