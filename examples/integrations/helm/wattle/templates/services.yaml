# The HTTP routes of the apps.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "wattle.labels" . | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "wattle.selector" . | nindent 4 }}
  ports:
    - name: http
      port: {{ .Values.service.port }}
      targetPort: http
---
# The DNS name under which the nodes find each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-peers
  labels: {{- include "wattle.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "wattle.selector" . | nindent 4 }}
  ports:
    - name: quic
      port: {{ .Values.ports.mesh }}
      protocol: UDP
