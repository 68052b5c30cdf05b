{{/* The objects of one workload. The context has its Values, its command and, except for the relays, its component. */}}
{{- define "sendoff.workload" }}
{{- if ne .command "host" }}
{{- include "sendoff.validate" . }}
{{- end }}
{{- $service := .Values.service | default dict }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "sendoff.metadata" (list . dict) | nindent 2 }}
spec:
  {{- if not (.Values.autoscaling).enabled }}
  replicas: {{ include "sendoff.replicas" . }}
  {{- end }}
  strategy:
    rollingUpdate:
      maxUnavailable: 0
  selector:
    matchLabels:
      {{- include "sendoff.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "sendoff.selector" . | fromYaml) .Values.podLabels (.Values.commonLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        {{- merge (dict "sendoff/config" .Values.config) .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "sendoff.pod" . | nindent 6 }}
      {{- /* After cancelling, the process still records results and releases its leases. */}}
      terminationGracePeriodSeconds: {{ add .Values.cancelAfterSeconds 20 }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "sendoff.selector" . | nindent 14 }}
        {{- end }}
      {{- with .Values.initContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: {{ .command }}
          args: [{{ .command }}{{ if eq .command "host" }}, --config, /etc/sendoff/config/host.toml{{ end }}]
          {{- include "sendoff.container" (list . .Values.secrets) | nindent 10 }}
          ports:
            - name: http
              containerPort: {{ .Values.listen.port }}
          livenessProbe:
            {{- include "sendoff.probe" (list .Values.livenessProbe "/health/live" (dict "timeoutSeconds" 5 "failureThreshold" 6)) | nindent 12 }}
          readinessProbe:
            {{- include "sendoff.probe" (list .Values.readinessProbe "/health/ready" (dict "timeoutSeconds" 5 "periodSeconds" 5)) | nindent 12 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "sendoff.metadata" (list . $service) | nindent 2 }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  selector:
    {{- include "sendoff.selector" . | nindent 4 }}
  {{- /* The console's charts belong to one process, but API requests should be spread. */}}
  sessionAffinity: {{ $service.sessionAffinity | default (eq .command "relay" "consume" | ternary "ClientIP" "None") }}
  ports:
    - name: http
      port: {{ $service.port | default .Values.listen.port }}
      targetPort: http
      {{- with $service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- if .Values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "sendoff.metadata" (list . dict) | nindent 2 }}
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  {{- /* A database outage makes every pod unready, which must not block draining a node. */}}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "sendoff.selector" . | nindent 6 }}
{{- end }}
{{- if (.Values.ingress).enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "sendoff.metadata" (list . .Values.ingress) | nindent 2 }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with .Values.ingress.tls }}
  tls:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    {{- range .Values.ingress.hosts }}
    - host: {{ quote .host }}
      http:
        paths:
          {{- range .paths }}
          - path: {{ quote .path }}
            pathType: {{ .pathType | default "Prefix" }}
            backend:
              service: { name: {{ include "sendoff.name" $ | quote }}, port: { name: http } }
          {{- end }}
    {{- else }}
    {{- fail "set ingress.hosts" }}
    {{- end }}
{{- end }}
{{- if (.Values.httpRoute).enabled }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  {{- include "sendoff.metadata" (list . .Values.httpRoute) | nindent 2 }}
spec:
  parentRefs: {{ .Values.httpRoute.parentRefs | default "" | required "set httpRoute.parentRefs" | toJson }}
  hostnames: {{ .Values.httpRoute.hostnames | default list | toJson }}
  rules:
    {{- $backend := dict "name" (include "sendoff.name" .) "port" ($service.port | default .Values.listen.port) }}
    {{- range .Values.httpRoute.rules }}
    - {{ merge (dict) . (dict "backendRefs" (list $backend)) | toJson }}
    {{- else }}
    {{- fail "set httpRoute.rules" }}
    {{- end }}
{{- end }}
{{- if (.Values.autoscaling).enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "sendoff.metadata" (list . dict) | nindent 2 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: {{ include "sendoff.name" . | quote }} }
  minReplicas: {{ .Values.autoscaling.minReplicas | default 1 }}
  maxReplicas: {{ required "set autoscaling.maxReplicas" .Values.autoscaling.maxReplicas }}
  metrics:
    {{- range $name := list "CPU" "Memory" }}
    {{- with get $.Values.autoscaling (printf "target%sUtilizationPercentage" $name) }}
    - type: Resource
      resource: { name: {{ lower $name }}, target: { type: Utilization, averageUtilization: {{ . }} } }
    {{- end }}
    {{- end }}
{{- end }}
{{- /* The metrics of `serve` and `host` need a token that also opens their API. */}}
{{- if and .Values.monitoring.enabled (eq .command "relay" "consume") }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "sendoff.metadata" (list . .Values.monitoring) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "sendoff.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      relabelings:
        - action: replace
          targetLabel: job
          replacement: {{ include "sendoff.job" . | quote }}
{{- end }}
{{- end }}
