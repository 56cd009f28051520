{{- $name := .Values.name }}
{{- $own := .Values.monitoring | default dict }}
{{- with $own.serviceMonitor | default dict }}{{ if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{ $own.labels | default dict | toJson }}
spec:
  # The headless Service also has the nodes that are not ready.
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}-nodes
  endpoints:
    - port: https
      scheme: https
      path: /v1/sys/metrics
      interval: {{ .interval | default "15s" }}
      authorization:
        credentials:
          name: {{ required "monitoring.serviceMonitor needs tokenSecret" .tokenSecret | quote }}
          key: token
      tlsConfig:
        serverName: {{ $name }}.{{ $.Release.Namespace }}.svc
        {{- with $.Values.ca.configMap }}
        ca:
          configMap:
            name: {{ quote . }}
            key: ca.pem
        {{- end }}
      # The rules depend on these labels. A pod keeps its name, but not its address.
      relabelings:
        - {action: replace, targetLabel: job, replacement: holdfast}
        - {action: replace, targetLabel: cluster, replacement: {{ $name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}{{ end }}
{{- if dig "prometheusRule" "enabled" false $own }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ $own.labels | default dict | toJson }}
spec:
  {{- .Files.Get "files/rules.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
