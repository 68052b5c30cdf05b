{{- if include "sendoff.enabled" .Values.relay }}
{{- include "sendoff.workload" (dict "Chart" .Chart "Release" .Release "Values" .Values "command" "relay") }}
{{- end }}

{{- $others := dict }}
{{- range $command := list "serve" "host" }}
{{- if (get $.Values $command | default dict).enabled }}
{{- $_ := set $others $command (get $.Values $command) }}
{{- end }}
{{- end }}
{{- range $name, $own := .Values.consumers }}
{{- if include "sendoff.enabled" $own }}
{{- $_ := set $others (print "consume-" $name) (mergeOverwrite (dict "env" (dict "SENDOFF_CONSUME_CONSUMER" $name)) $own) }}
{{- end }}
{{- end }}

{{- range $component, $own := $others }}
{{- $values := omit $.Values "replicaCount" "service" "ingress" "httpRoute" "autoscaling" "topologySpreadConstraints" | deepCopy }}
{{- $_ := set $values "replicas" (include "sendoff.replicas" $) }}
{{- /* An inherited secret would otherwise hide the workload's own variable. */}}
{{- range $name, $_ := $own.env }}
{{- $_ := unset $values.secrets $name }}
{{- end }}
{{- $values = mergeOverwrite $values $own }}
{{- if eq $component "host" }}
{{- /* The host has no variable for its address. */}}
{{- $config := required "set host.config to the text of host.toml" $own.config }}
{{- if regexMatch `(?m)^\s*(\[http\]|http\.listen)` $config }}
{{- fail "the chart sets http.listen: remove it and [http] from host.config, and write other keys as http.KEY at the top" }}
{{- end }}
{{- $_ := set $values "config" (printf "http.listen = %s\n%s" (include "sendoff.address" $values.listen) $config) }}
{{- end }}
{{- $command := splitList "-" $component | first }}
{{- include "sendoff.workload" (dict "Chart" $.Chart "Release" $.Release "Values" $values "command" $command "component" $component) }}
{{- end }}
