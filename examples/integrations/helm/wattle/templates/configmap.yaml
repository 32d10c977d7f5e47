apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "wattle.labels" . | nindent 4 }}
data:
  wattle.toml: |
    {{- include "wattle.settings" . | nindent 4 }}
