{{- if and .Values.monitoring.enabled (include "sendoff.enabled" .Values.relay) }}
{{- $job := include "sendoff.job" . }}
{{- $group := (.Files.Get "alerts.yaml" | replace `job="sendoff"` (printf "job=%q" $job) | fromYaml).groups | first -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "sendoff.metadata" (list . .Values.monitoring) | nindent 2 }}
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
