{{- define "sendoff.name" -}}
{{- ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) (contains .Chart.Name .Release.Name) | trunc 63 | trimSuffix "-" -}}
{{- end }}

{{- define "sendoff.labels" -}}
app.kubernetes.io/name: {{ quote .Chart.Name }}
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* The component keeps the migration's pod out of the Service and the disruption budget. */}}
{{- define "sendoff.relayLabels" -}}
{{ include "sendoff.labels" . }}
app.kubernetes.io/component: relay
{{- end }}

{{- define "sendoff.metadata" -}}
name: {{ include "sendoff.name" . | quote }}
namespace: {{ quote .Release.Namespace }}
labels:
  {{- include "sendoff.labels" . | nindent 2 }}
{{- end }}

{{/* Refuses values with which the relays could not start, or that would be ignored. */}}
{{- define "sendoff.validate" -}}
{{- $variables := merge (dict) .Values.env .Values.secrets }}
{{- if not (or (get $variables "SENDOFF_STORE") (regexMatch `\bstore["']?\s*=` .Values.config)) }}
{{- fail "no store: set secrets.SENDOFF_STORE to the name and key of a Secret with the database URL" }}
{{- end }}
{{- if not (or (get $variables "SENDOFF_TO") (regexMatch `\bto["']?\s*=` .Values.config)) }}
{{- fail "no target: set `to` in config, or secrets.SENDOFF_TO" }}
{{- end }}
{{- if or (get $variables "SENDOFF_RELAY_CANCEL_AFTER") (regexMatch `(?m)^[^#\n]*\bcancel_after["']?\s*=` .Values.config) }}
{{- fail "set cancelAfterSeconds instead of relay.cancel_after, so that the termination grace period follows it" }}
{{- end }}
{{- if get $variables "SENDOFF_RELAY_LISTEN" }}
{{- fail "set listen.address and listen.port instead of SENDOFF_RELAY_LISTEN, so that the probes follow them" }}
{{- end }}
{{- end }}

{{/* The fields that the relays' and the job's pods share. */}}
{{- define "sendoff.pod" -}}
automountServiceAccountToken: false
{{- /* A Service named sendoff would otherwise add variables such as SENDOFF_PORT. */}}
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $field := list "serviceAccountName" "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" "affinity" }}
{{- with get $.Values $field }}
{{ dict $field . | toYaml }}
{{- end }}
{{- end }}
volumes:
  {{- /* Unlike a ConfigMap, an annotation exists when a hook runs, and changing it replaces the pods. */}}
  - name: sendoff-config
    downwardAPI:
      items:
        - path: sendoff.toml
          fieldRef:
            fieldPath: metadata.annotations['sendoff/config']
  {{- with .Values.volumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{/* The fields that all our containers share. Takes the root context and the secrets to read. */}}
{{- define "sendoff.container" -}}
{{- $secrets := index . 1 }}
{{- with index . 0 -}}
{{- $repository := required "set image.repository to the image that you built from deploy/Dockerfile" .Values.image.repository }}
{{- $tag := required "set image.tag" (.Values.image.tag | default .Chart.AppVersion) -}}
image: {{ printf "%s:%s" $repository $tag | quote }}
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
env:
  - name: SENDOFF_CONFIG
    value: /etc/sendoff/config/sendoff.toml
  - name: SENDOFF_RELAY_LISTEN
    value: {{ printf "%s:%d" .Values.listen.address (int .Values.listen.port) | quote }}
  - name: SENDOFF_RELAY_CANCEL_AFTER
    value: {{ int .Values.cancelAfterSeconds }}s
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
