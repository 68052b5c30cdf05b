{{- if (.Values.serviceAccount).create -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "sendoff.metadata" (list . (dict "name" (include "sendoff.serviceAccount" .) "annotations" .Values.serviceAccount.annotations)) | nindent 2 }}
{{- end }}
