apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "wattle.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "wattle.selector" . | nindent 6 }}
  # One machine at a time, with a pause in which its replicas can catch up.
  minReadySeconds: 30
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 1
  template:
    metadata:
      labels: {{- include "wattle.labels" . | nindent 8 }}
      annotations:
        checksum/settings: {{ include "wattle.settings" . | sha256sum | quote }}
        {{- with .Values.ports.metrics }}
        prometheus.io/scrape: "true"
        prometheus.io/port: {{ quote . }}
        {{- end }}
    spec:
      # A node has its machine's name and address, so nodes outside the cluster reach it too.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 20 }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      securityContext:
        fsGroup: 999
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        # The kubelet creates the folder for root, and fsGroup does not apply to a hostPath.
        - name: own-data
          image: {{ .Values.initImage | quote }}
          command: [chown, "999:999", /var/lib/wattle]
          securityContext:
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL], add: [CHOWN] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/wattle }
      containers:
        - name: node
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          args: [up, --invite, /run/secrets/wattle/invite]
          ports:
            - { name: quic, containerPort: {{ .Values.ports.mesh }}, protocol: UDP }
            {{- range $name, $port := .Values.ports }}
            {{- if $port }}
            - { name: {{ $name }}, containerPort: {{ $port }}, protocol: TCP }
            {{- end }}
            {{- end }}
          # Ready if the node responds, unless all peers that it reaches refuse it. A node in a partition keeps serving.
          readinessProbe:
            exec:
              command:
                - /bin/sh
                - -c
                - >-
                  nodes=$(wattle node ls --json) && case $nodes in *'"connected": true'*) ;; *'"refused_by"'*) exit 1 ;; esac
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/wattle }
            - { name: settings, mountPath: /etc/wattle, readOnly: true }
            - { name: invite, mountPath: /run/secrets/wattle, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: data
          hostPath:
            path: {{ .Values.dataPath | default (printf "/var/lib/wattle-%s-%s" .Release.Namespace .Release.Name) | quote }}
            type: DirectoryOrCreate
        - name: settings
          configMap:
            name: {{ .Release.Name }}
        - name: invite
          secret:
            secretName: {{ required "inviteSecret must name the Secret with the invitation" .Values.inviteSecret }}
        - name: tmp
          emptyDir: {}
