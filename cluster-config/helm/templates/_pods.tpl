{{/* Parts that the pods of all components share. `root` is the chart's context, and `own` the component's values. */}}

{{- define "holdfast.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* Takes name, own and annotations. The selector's label cannot be overridden. */}}
{{- define "holdfast.podMetadata" -}}
labels:
  {{- merge (dict "app.kubernetes.io/name" .name) .own.podLabels | toYaml | nindent 2 }}
{{- with merge (dict) .annotations .own.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Takes name, own and root. */}}
{{- define "holdfast.podSettings" -}}
serviceAccountName: {{ .name }}
# Variables for Services, such as HOLDFAST_PORT, would look like configuration.
enableServiceLinks: false
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .own.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .own.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .own.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* Takes own and root. */}}
{{- define "holdfast.containerSettings" -}}
image: {{ include "holdfast.image" .root | quote }}
imagePullPolicy: {{ .root.Values.image.pullPolicy }}
resources:
  {{- toYaml .own.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* Takes own. With --reuse-values, the value can be missing. The hook `sleep` would need Kubernetes 1.30. */}}
{{- define "holdfast.drain" -}}
# The pod keeps serving until Services no longer route to it.
lifecycle:
  preStop:
    exec:
      command: [sleep, {{ dig "drainSeconds" 5 . | quote }}]
{{- end }}

{{/* Takes the name of the pods. */}}
{{- define "holdfast.spread" -}}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    - weight: 100
      podAffinityTerm:
        topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: {{ . }}
{{- end }}

{{/* The end of the only container of a pod that connects to Holdfast, and the pod's volumes. Takes root, and a host directory. */}}
{{- define "holdfast.client" -}}
{{- $values := .root.Values }}
{{- if not (or $values.address $values.server.enabled) }}
{{- fail "address is required when server.enabled is false" }}
{{- end }}
    env:
      - name: HOLDFAST_ADDR
        value: {{ $values.address | default (printf "https://%s.%s.svc:8200" $values.name .root.Release.Namespace) | quote }}
      {{- if $values.ca.configMap }}
      - name: HOLDFAST_CACERT
        value: /etc/holdfast/ca.pem
      {{- end }}
{{- if or $values.ca.configMap .directory }}
    volumeMounts:
      {{- if .directory }}
      - name: providers
        mountPath: /providers
      {{- end }}
      {{- if $values.ca.configMap }}
      - name: ca
        mountPath: /etc/holdfast
        readOnly: true
      {{- end }}
volumes:
  {{- with .directory }}
  - name: providers
    hostPath:
      path: {{ quote . }}
      type: DirectoryOrCreate
  {{- end }}
  {{- with $values.ca.configMap }}
  - name: ca
    configMap:
      name: {{ quote . }}
      # The pod starts when the key exists.
      items:
        - key: ca.pem
          path: ca.pem
  {{- end }}
{{- end }}
{{- end }}

{{/* Such pods read the CA certificate once, so a new one must restart them. */}}
{{- define "holdfast.clientAnnotations" -}}
{{- with .Values.ca.certificate }}
checksum/ca: {{ sha256sum . | quote }}
{{- end }}
{{- end }}

{{- define "holdfast.loginArguments" -}}
- {{ printf "--auth-path=%s" .Values.auth.path | quote }}
{{- with .Values.auth.audience }}
- {{ printf "--audience=%s" . | quote }}
{{- end }}
{{- end }}
