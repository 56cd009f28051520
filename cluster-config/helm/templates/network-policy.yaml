{{- $name := .Values.name }}
{{- $own := .Values.server.networkPolicy | default dict }}
{{- if and .Values.server.enabled $own.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  policyTypes: [Ingress{{ if $own.egress }}, Egress{{ end }}]
  {{- $nodes := dict "podSelector" (dict "matchLabels" (dict "app.kubernetes.io/name" $name)) }}
  {{- $ports := list (dict "port" 8200 "protocol" "TCP") (dict "port" 8201 "protocol" "UDP") }}
  ingress:
    - from: [{{ toJson $nodes }}]
      ports: {{ toJson $ports }}
    - ports: [{{ first $ports | toJson }}]
      {{- with $own.clients }}
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $name }}-controller
        {{- if $.Values.csi.enabled }}
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ quote $.Values.csi.namespace }}
          podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $name }}-csi
        {{- end }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
  {{- with $own.egress }}
  egress:
    - to: [{{ toJson $nodes }}]
      ports: {{ toJson $ports }}
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
