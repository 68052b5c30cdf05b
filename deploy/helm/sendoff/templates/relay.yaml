{{- include "sendoff.validate" . -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "sendoff.metadata" . | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  strategy:
    rollingUpdate:
      maxUnavailable: 0
  selector:
    matchLabels:
      {{- include "sendoff.relayLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "sendoff.relayLabels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        {{- merge (dict "sendoff/config" .Values.config) .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "sendoff.pod" . | nindent 6 }}
      {{- /* After cancelling, the relay still records results and releases its leases. */}}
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
              {{- include "sendoff.relayLabels" . | nindent 14 }}
        {{- end }}
      {{- with .Values.initContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: relay
          args: [relay]
          {{- include "sendoff.container" (list . .Values.secrets) | nindent 10 }}
          ports:
            - name: http
              containerPort: {{ .Values.listen.port }}
          livenessProbe:
            httpGet: { path: /health/live, port: http }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /health/ready, port: http }
            timeoutSeconds: 5
            periodSeconds: 5
---
apiVersion: v1
kind: Service
metadata:
  {{- include "sendoff.metadata" . | nindent 2 }}
spec:
  selector:
    {{- include "sendoff.relayLabels" . | nindent 4 }}
  {{- /* The console's charts belong to one process. */}}
  sessionAffinity: ClientIP
  ports:
    - name: http
      port: {{ .Values.listen.port }}
      targetPort: http
{{- if .Values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "sendoff.metadata" . | nindent 2 }}
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  {{- /* A database outage makes every relay unready, which must not block draining a node. */}}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "sendoff.relayLabels" . | nindent 6 }}
{{- end }}
