{{/* `helm upgrade --reuse-values` leaves out new defaults, so the templates allow for missing maps: (.Values.service).port. */}}

{{- define "sendoff.fullname" -}}
{{- $chart := .Values.nameOverride | default .Chart.Name }}
{{- .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-%s" .Release.Name $chart) (contains $chart .Release.Name)) | trunc 63 | trimSuffix "-" -}}
{{- end }}

{{- define "sendoff.name" -}}
{{- $suffix := empty .component | ternary "" (print "-" .component) }}
{{- include "sendoff.fullname" . | trunc (sub 63 (len $suffix) | int) | trimSuffix "-" }}{{ $suffix }}
{{- end }}

{{/* Each workload is its own Prometheus job, so that one cannot hide another's outage. */}}
{{- define "sendoff.job" -}}
{{ .Release.Namespace }}/{{ include "sendoff.name" . }}
{{- end }}

{{- define "sendoff.labels" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default .Chart.Name | quote }}
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* A Deployment's selector is immutable, so a change here breaks upgrades. */}}
{{- define "sendoff.selector" -}}
{{ include "sendoff.labels" . }}
app.kubernetes.io/component: {{ .component | default "relay" }}
{{- end }}

{{/* Takes a context, and a map with any of the object's own name, labels and annotations. */}}
{{- define "sendoff.metadata" -}}
{{- $own := index . 1 }}
{{- with index . 0 -}}
name: {{ $own.name | default (include "sendoff.name" .) | quote }}
namespace: {{ quote .Release.Namespace }}
labels:
  {{- merge (dict) ($own.labels | default dict) (include "sendoff.labels" . | fromYaml) (.Values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- with merge (dict) ($own.annotations | default dict) (.Values.commonAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* Empty only if the given map has `enabled: false`. */}}
{{- define "sendoff.enabled" -}}
{{- if dig "enabled" true (. | default dict) }}true{{ end }}
{{- end }}

{{- define "sendoff.replicas" -}}
{{- ternary .Values.replicaCount .Values.replicas (hasKey .Values "replicaCount") }}
{{- end }}

{{/* Takes a probe's values, its health check's path and its default timings. */}}
{{- define "sendoff.probe" -}}
{{- $probe := merge (index . 0 | default dict | deepCopy) (dict "httpGet" (dict "path" "/" "port" "http")) (index . 2) }}
{{- /* `helm create` probes /, which says nothing about Sendoff's health. */}}
{{- if eq $probe.httpGet.path "/" }}{{ $_ := set $probe.httpGet "path" (index . 1) }}{{ end }}
{{- toYaml $probe }}
{{- end }}

{{- define "sendoff.address" -}}
{{- printf "%s:%d" .address (int .port) | quote }}
{{- end }}

{{- define "sendoff.serviceAccount" -}}
{{- with .Values.serviceAccountName | default (.Values.serviceAccount).name }}{{ . }}
{{- else }}{{ if (.Values.serviceAccount).create }}{{ include "sendoff.fullname" . }}{{ end }}
{{- end }}
{{- end }}

{{- define "sendoff.image" -}}
{{- $image := .Values.image }}
{{- /* Without image.registry, the repository may already name one. */}}
{{- with $image.registry }}{{ ($.Values.global).imageRegistry | default . }}/{{ end }}
{{- required "set image.repository to the image that you built from deploy/Dockerfile" $image.repository }}
{{- with $image.digest }}@{{ . }}
{{- else }}:{{ required "set image.tag or image.digest" ($image.tag | default .Chart.AppVersion) }}
{{- end }}
{{- end }}

{{/* Refuses values with which a workload could not start, or that would be ignored. */}}
{{- define "sendoff.validate" -}}
{{- $variables := merge (dict) .Values.env .Values.secrets }}
{{- $prefix := print "SENDOFF_" (upper .command) }}
{{- /* Helm cannot see what envFrom provides. */}}
{{- if not .Values.envFrom }}
{{- if not (or (get $variables "SENDOFF_STORE") (regexMatch `\bstore["']?\s*=` .Values.config)) }}
{{- fail "no store: set secrets.SENDOFF_STORE to the name and key of a Secret with the database URL" }}
{{- end }}
{{- if and (eq .command "relay") (not (or (get $variables "SENDOFF_TO") (regexMatch `\bto["']?\s*=` .Values.config))) }}
{{- fail "no target: set `to` in config, or secrets.SENDOFF_TO" }}
{{- end }}
{{- if and (eq .command "consume") (not (or (and $variables.SENDOFF_CONSUME_FROM $variables.SENDOFF_CONSUME_TO) (contains "consume" .Values.config))) }}
{{- fail (print .component ": set SENDOFF_CONSUME_FROM and SENDOFF_CONSUME_TO in its env or secrets") }}
{{- end }}
{{- end }}
{{- if or (get $variables (print $prefix "_CANCEL_AFTER")) (regexMatch `(?m)^[^#\n]*\bcancel_after["']?\s*=` .Values.config) }}
{{- fail "set cancelAfterSeconds instead of cancel_after, so that the termination grace period follows it" }}
{{- end }}
{{- if get $variables (print $prefix "_LISTEN") }}
{{- fail (printf "set listen.address and listen.port instead of %s_LISTEN, so that the probes follow them" $prefix) }}
{{- end }}
{{- end }}

{{/* The fields that all our pods share. */}}
{{- define "sendoff.pod" -}}
automountServiceAccountToken: {{ (.Values.serviceAccount).automount | default false }}
{{- with .account | default (include "sendoff.serviceAccount" .) }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.imagePullSecrets | default (.Values.global).imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - {{ kindIs "string" . | ternary (dict "name" .) . | toJson }}
  {{- end }}
{{- end }}
{{- /* A Service named sendoff would otherwise add variables such as SENDOFF_PORT. */}}
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $field := list "priorityClassName" "nodeSelector" "tolerations" "affinity" }}
{{- with get $.Values $field }}
{{ dict $field . | toYaml }}
{{- end }}
{{- end }}
volumes:
  {{- /* Unlike a ConfigMap, an annotation exists when a hook runs, and changing it replaces the pods. */}}
  - name: sendoff-config
    downwardAPI:
      items:
        - path: {{ eq .command "host" | ternary "host" "sendoff" }}.toml
          fieldRef:
            fieldPath: metadata.annotations['sendoff/config']
  {{- with .Values.volumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{/* The fields that all our containers share. Takes a context and the secrets to read. */}}
{{- define "sendoff.container" -}}
{{- $secrets := index . 1 }}
{{- with index . 0 -}}
image: {{ include "sendoff.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  {{- toYaml .Values.securityContext | nindent 2 }}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
volumeMounts:
  - name: sendoff-config
    mountPath: /etc/sendoff/config
    readOnly: true
  {{- with .Values.volumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with .Values.envFrom }}
envFrom:
  {{- toYaml . | nindent 2 }}
{{- end }}
env:
  {{- if ne .command "host" }}
  - name: SENDOFF_CONFIG
    value: /etc/sendoff/config/sendoff.toml
  - name: SENDOFF_{{ upper .command }}_LISTEN
    value: {{ include "sendoff.address" .Values.listen }}
  {{- end }}
  {{- if eq .command "relay" "consume" }}
  - name: SENDOFF_{{ upper .command }}_CANCEL_AFTER
    value: {{ int .Values.cancelAfterSeconds }}s
  {{- end }}
  {{- /* Secrets come first, because $(NAME) sees only earlier variables. */}}
  {{- range $name, $reference := $secrets }}
  {{- if $reference }}
  - name: {{ quote $name }}
    valueFrom:
      secretKeyRef:
        {{- toYaml $reference | nindent 8 }}
  {{- end }}
  {{- end }}
  {{- range $name, $value := .Values.env }}
  {{- if not (get $secrets $name) }}
  - name: {{ quote $name }}
    value: {{ quote $value }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}
