{{- if .Values.monitoring.enabled }}
{{- /* Each release is its own Prometheus job, so that one outbox cannot hide another's outage. */}}
{{- $job := printf "%s/%s" .Release.Namespace (include "sendoff.name" .) }}
{{- $group := (.Files.Get "alerts.yaml" | replace `job="sendoff"` (printf "job=%q" $job) | fromYaml).groups | first -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "sendoff.metadata" . | nindent 2 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "sendoff.relayLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      relabelings:
        - action: replace
          targetLabel: job
          replacement: {{ quote $job }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "sendoff.metadata" . | nindent 2 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    - name: {{ $group.name }}
      rules:
        {{- range $group.rules }}
        {{- if not (has .alert $.Values.monitoring.disabledAlerts) }}
        {{- $_ := merge .labels (dict "namespace" $.Release.Namespace "job" $job) }}
        {{- list . | toYaml | nindent 8 }}
        {{- end }}
        {{- end }}
{{- end }}
