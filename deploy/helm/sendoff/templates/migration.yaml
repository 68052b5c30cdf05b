{{- define "sendoff.migration" -}}
{{- $migration := .Values.migration }}
{{- $container := include "sendoff.container" (list . (merge (deepCopy $migration.secrets) .Values.secrets)) }}
{{- $labels := merge (dict "app.kubernetes.io/component" "migration") (include "sendoff.labels" . | fromYaml) -}}
metadata:
  labels:
    {{- merge $labels $migration.podLabels .Values.podLabels | toYaml | nindent 4 }}
  annotations:
    {{- merge (dict "sendoff/config" .Values.config) $migration.podAnnotations .Values.podAnnotations | toYaml | nindent 4 }}
spec:
  restartPolicy: Never
  {{- include "sendoff.pod" . | nindent 2 }}
  {{- if or .Values.initContainers $migration.roles }}
  initContainers:
    {{- with .Values.initContainers }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
  {{- if not $migration.roles }}
  containers:
  {{- end }}
    - name: migrate
      args: {{ toJson $migration.args }}
      {{- $container | nindent 6 }}
  {{- with $migration.roles }}
  containers:
    - name: roles
      args:
        - roles
        - --apply
        {{- range $role, $name := . }}
        - {{ printf "--%s=%s" $role $name | quote }}
        {{- end }}
      {{- $container | nindent 6 }}
  {{- end }}
{{- end }}

{{- if .Values.migration.enabled }}
{{- $pod := include "sendoff.migration" . }}
{{- $hook := ternary .Values.migration.hook .Chart.IsRoot (kindIs "bool" .Values.migration.hook) -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- if $hook }}
  name: {{ include "sendoff.name" . | trunc 55 | trimSuffix "-" }}-migrate
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    {{- /* A failed job stays, for its log. */}}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- else }}
  {{- /* A Job cannot be changed or run again, so each upgrade needs a new name. */}}
  name: {{ include "sendoff.name" . | trunc 46 | trimSuffix "-" }}-migrate-{{ print .Release.Revision $pod | sha256sum | trunc 8 }}
  {{- end }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "sendoff.labels" . | nindent 4 }}
spec:
  {{- /* A hook should fail before Helm's timeout. An ordinary job may have to wait for its database to start. */}}
  backoffLimit: {{ ternary 3 8 $hook }}
  template:
    {{- $pod | nindent 4 }}
{{- end }}
