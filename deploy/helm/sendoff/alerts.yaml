# Prometheus alert rules for the relays and workers of one outbox, scraped as the job "sendoff".
# Load this file with `rule_files`. The Helm chart renders it with the job of its release.
groups:
  - name: sendoff
    rules:
      - alert: NoRelayReady
        expr: absent(sendoff_ready{job="sendoff"} == 1)
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "No relay or worker is running and connected to the database" }
      - alert: NoLaneOwner
        # The owner may be a worker that cannot be scraped, because it shares its address with another.
        expr: >-
          sum(sendoff_relay_lanes_owned{job="sendoff"}) == 0
          unless on () sendoff_subscriber_workers{job="sendoff"} > 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "No worker or relay owns a lane" }
      - alert: OutboxStalled
        # In a quiet outbox, one failing message is a stall too. That is left to MessageKeepsFailing.
        # Failing deliveries are left to SubscriberFails, although the outbox's gauges count them.
        expr: >-
          max by (cause) (sendoff_stalled{job="sendoff", cause!~"paused|publish|subscriber"}) > 0
          or max by (cause) (sendoff_stalled{job="sendoff", cause="publish"}) > 0 and on () (
            sendoff_outbox_retrying_messages{job="sendoff"} > 1
            or sendoff_outbox_due_messages{job="sendoff"} > 10
            or sendoff_outbox_held_messages{job="sendoff"} > 10
          ) unless on () (
            max(sendoff_outbox_retrying_messages{job="sendoff"})
            <= sum(max by (subscriber) (sendoff_subscriber_retrying_deliveries{job="sendoff"}))
          )
        # As a stall ends, one check may find another cause.
        for: 15s
        labels: { severity: critical }
        annotations: { summary: "Delivery has stalled: {{ $labels.cause }}" }
      - alert: OutboxTargetDown
        expr: max by (target) (sendoff_relay_target_down{job="sendoff"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.target }} is unavailable" }
      - alert: SubscriberFails
        # One bad message makes a quiet subscriber `failing` too, and old quarantined ones say nothing about today.
        # A delivery does not count as retrying while it runs.
        expr: >-
          max by (subscriber) (sendoff_subscriber_state{job="sendoff", state="failing"}) > 0 and on (subscriber) (
            max_over_time(sendoff_subscriber_retrying_deliveries{job="sendoff"}[2m]) > 1
            or sendoff_subscriber_waiting_deliveries{job="sendoff"} > 10
            or max by (subscriber) (sendoff_subscriber_quarantined_deliveries{job="sendoff"})
            - min by (subscriber) (min_over_time(sendoff_subscriber_quarantined_deliveries{job="sendoff"}[60m])) > 2
          )
        for: 3m
        labels: { severity: critical }
        annotations: { summary: "Subscriber {{ $labels.subscriber }} fails every attempt" }
      - alert: SubscriberHasNoWorker
        expr: max by (subscriber) (sendoff_subscriber_state{job="sendoff", state="no_worker"}) > 0
        # Longer than a deploy.
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "Subscriber {{ $labels.subscriber }} has no worker" }
      - alert: SubscriberIsBlocked
        expr: >-
          max by (subscriber) (sendoff_subscriber_blocker_pid{job="sendoff"})
          and on (subscriber) sendoff_subscriber_state{job="sendoff", state="blocked"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Subscriber {{ $labels.subscriber }} waits for a database lock{{ if $value }} of session {{ printf "%.0f" $value }}{{ end }}'
      - alert: SubscriberIsStuck
        expr: max by (subscriber) (sendoff_subscriber_stuck_workers{job="sendoff"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "Hung calls have stopped subscriber {{ $labels.subscriber }} on {{ $value }} of its workers" }
      - alert: SubscriberIsNotReading
        expr: max by (subscriber) (sendoff_subscriber_state{job="sendoff", state="not_reading"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "Subscriber {{ $labels.subscriber }} cannot read from its broker" }
      - alert: SubscriberDropsMessages
        expr: max by (subscriber) (sendoff_subscriber_state{job="sendoff", state="dropping"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "The messages that subscriber {{ $labels.subscriber }} should get from its broker are being dropped" }
      - alert: SubscriberLostMessages
        expr: max by (subscriber) (sendoff_subscriber_broker_deleted_messages{job="sendoff"}) > 0
        labels: { severity: warning }
        annotations: { summary: "The broker deleted messages before subscriber {{ $labels.subscriber }} read them" }
      - alert: SubscriberIsFull
        # The range bridges the moments in which it reads again.
        expr: max by (subscriber) (max_over_time(sendoff_subscriber_state{job="sendoff", state="full"}[1m])) > 0
        for: 3m
        labels: { severity: warning }
        annotations: { summary: "Subscriber {{ $labels.subscriber }} has a full backlog, so messages wait at its broker" }
      - alert: SubscriberLagsAtBroker
        # A busy subscriber always has some messages at its broker, but handles far more than that.
        # The excluded states are deliberate, or have alerts of their own.
        expr: >-
          max by (subscriber) (sendoff_subscriber_broker_lag_messages{job="sendoff"})
          >= max by (subscriber) (sendoff_subscriber_broker_lag_messages{job="sendoff"} offset 2m)
          > max by (subscriber) (increase(sendoff_subscriber_handled_total{job="sendoff"}[2m]))
          unless on (subscriber)
          max_over_time(sendoff_subscriber_state{job="sendoff", state=~"removed|paused|blocked|not_reading|full"}[1m]) > 0
        for: 3m
        labels: { severity: warning }
        annotations: { summary: "Messages that wait at the broker of subscriber {{ $labels.subscriber }}: {{ $value }}" }
      - alert: SubscriberIsThrottled
        # The range bridges the gaps between successive pauses.
        expr: >-
          max by (subscriber) (max_over_time(sendoff_subscriber_throttled_seconds{job="sendoff"}[2m])) > 0
          and on (subscriber) sendoff_subscriber_oldest_wait_seconds{job="sendoff"} > 300
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "Subscriber {{ $labels.subscriber }} has paused itself for up to {{ $value | humanizeDuration }} more" }
      - alert: SubscriberLags
        expr: >-
          max by (subscriber) (sendoff_subscriber_lag_seconds{job="sendoff"}) > 300
          unless on (subscriber) sendoff_subscriber_state{job="sendoff", state=~"removed|paused|no_worker|blocked|stuck|limited"} > 0
          unless on (subscriber) sendoff_schedule_overdue_seconds{job="sendoff"} > 300
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "Subscriber {{ $labels.subscriber }} is {{ $value | humanizeDuration }} behind" }
      - alert: SubscriberWaitsForLimit
        expr: >-
          max by (subscriber) (sendoff_subscriber_lag_seconds{job="sendoff"}) > 300
          and on (subscriber) max_over_time(sendoff_subscriber_state{job="sendoff", state="limited"}[1m]) > 0
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "A message of subscriber {{ $labels.subscriber }} has waited {{ $value | humanizeDuration }} for its limit" }
      - alert: SubscriberHasBlockedKey
        expr: max by (subscriber) (sendoff_subscriber_state{job="sendoff", state="key_blocked"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "A failed message blocks its key in subscriber {{ $labels.subscriber }}" }
      - alert: ScheduleIsOverdue
        expr: max by (subscriber) (sendoff_schedule_overdue_seconds{job="sendoff"}) > 300
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "A tick of schedule {{ $labels.subscriber }} is {{ $value | humanizeDuration }} overdue" }
      - alert: ScheduleFails
        # A schedule whose runs time out alternates between the two states.
        expr: >-
          max by (subscriber) (sendoff_subscriber_state{job="sendoff", state=~"failing|stuck"}) > 0
          and on (subscriber) sendoff_schedule_last_run_failed{job="sendoff"} > 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "Schedule {{ $labels.subscriber }} keeps failing" }
      - alert: MessageKeepsFailing
        expr: max(sendoff_stalled{job="sendoff", cause="publish"}) > 0
        labels: { severity: warning }
        annotations: { summary: "A message keeps failing, and no other has succeeded since" }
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
        annotations: { summary: "A worker or relay lost its lease: it was paused, swapping or overloaded" }
      - alert: WalSlotLags
        expr: max by (slot) (sendoff_wal_lag_seconds{job="sendoff"}) > 300
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "Slot {{ $labels.slot }} is {{ $value | humanizeDuration }} behind, and retains WAL" }
