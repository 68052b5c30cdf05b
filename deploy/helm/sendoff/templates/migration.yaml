{{- define "sendoff.migration" -}}
{{- $migration := .Values.migration }}
{{- $container := include "sendoff.container" (list . (merge (deepCopy $migration.secrets) .Values.secrets)) }}
{{- $labels := merge (dict "app.kubernetes.io/component" "migration") (include "sendoff.labels" . | fromYaml) -}}
metadata:
  labels:
    {{- merge $labels $migration.podLabels .Values.podLabels (.Values.commonLabels | default dict) | toYaml | nindent 4 }}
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
{{- $hook := ternary .Values.migration.hook .Chart.IsRoot (kindIs "bool" .Values.migration.hook) }}
{{- $context := dict "Chart" .Chart "Release" .Release "Values" .Values "command" "relay" }}
{{- $name := print (include "sendoff.name" . | trunc (ternary 55 46 $hook) | trimSuffix "-") "-migrate" }}
{{- /* A failed job stays, for its log. */}}
{{- $annotations := ternary (dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded") (dict) $hook }}
{{- if and $hook (.Values.serviceAccount).create }}
{{- /* The release's account does not exist yet. As a hook it would be recreated, which revokes running pods' tokens. */}}
{{- $_ := set $context "account" $name }}
{{- $earlier := merge (dict "helm.sh/hook-weight" "-1") $annotations (.Values.serviceAccount.annotations | default dict) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "sendoff.metadata" (list . (dict "name" $name "annotations" $earlier)) | nindent 2 }}
---
{{- end }}
{{- $pod := include "sendoff.migration" $context }}
{{- if not $hook }}
{{- /* A Job cannot be changed or run again, so each upgrade needs a new name. */}}
{{- $name = print $name "-" (print .Release.Revision $pod | sha256sum | trunc 8) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "sendoff.metadata" (list . (dict "name" $name "annotations" $annotations)) | nindent 2 }}
spec:
  {{- /* A hook should fail before Helm's timeout. An ordinary job may have to wait for its database to start. */}}
  backoffLimit: {{ ternary 3 8 $hook }}
  template:
    {{- $pod | nindent 4 }}
{{- end }}
