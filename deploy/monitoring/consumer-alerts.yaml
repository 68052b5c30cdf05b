# Prometheus alert rules for `sendoff consume`. Load this file with `rule_files`.
# Scrape consumers under another job than the relays, or a ready consumer would count as a ready relay.
groups:
  - name: sendoff-consumers
    rules:
      - alert: ConsumerIsNotReady
        expr: count by (job, consumer) (sendoff_consumer_active and on (job, instance) sendoff_ready == 0)
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "Consumer {{ $labels.consumer }} cannot use its broker or store" }
      - alert: ConsumerStalled
        expr: max by (job, consumer) (sendoff_consumer_stalled) > 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "Some messages cannot reach consumer {{ $labels.consumer }}" }
      - alert: ConsumerHandlerDown
        expr: max by (job, consumer) (sendoff_consumer_handler_down) > 0
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "The handler of consumer {{ $labels.consumer }} is unavailable" }
      - alert: ConsumerLostMessages
        # The loss usually shows at a start, before the first scrape, where `increase` would miss it.
        expr: max by (job, consumer) (sendoff_consumer_messages_gone_total) > 0
        labels: { severity: warning }
        annotations: { summary: "The broker deleted messages before consumer {{ $labels.consumer }} handled them" }
      - alert: ConsumerLags
        # The backlog is larger than all that was handled in five minutes.
        expr: >-
          max by (job, consumer) (sendoff_consumer_lag_messages)
          > sum by (job, consumer) (increase(sendoff_consumer_messages_handled_total[5m]))
        for: 3m
        labels: { severity: warning }
        annotations: { summary: "Messages that wait for consumer {{ $labels.consumer }}: {{ $value }}" }
