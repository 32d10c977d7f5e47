{{- define "wattle.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "wattle.labels" -}}
{{ include "wattle.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Settings are in a file, because a node would remember a flag that a later revision removes. */}}
{{- define "wattle.settings" -}}
{{- $ports := .Values.ports -}}
listen = ["0.0.0.0:{{ $ports.mesh }}"]
join = {{ append .Values.join (printf "%s-peers.%s.svc:%v" .Release.Name .Release.Namespace $ports.mesh) | toJson }}
drain = {{ .Values.drainSeconds }}
{{- range $name, $port := omit $ports "mesh" }}
{{- if $port }}
{{ $name }} = "0.0.0.0:{{ $port }}"
{{- end }}
{{- end }}
{{- range $name, $value := .Values.settings }}
{{- if has $name (list "listen" "join" "drain" "http" "api" "metrics") }}
{{- fail (printf "settings.%s is set by the chart: use ports, join or drainSeconds" $name) }}
{{- else if kindIs "map" $value }}
{{- fail (printf "settings.%s must not be a map: write a list, such as [cell=hq]" $name) }}
{{- else if or $ports.api (ne $name "api-host") }}
{{ $name }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
