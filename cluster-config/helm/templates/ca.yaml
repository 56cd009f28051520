{{- with .Values.ca.certificate }}
{{- $name := required "ca.certificate needs ca.configMap" $.Values.ca.configMap }}
{{- if or (not (contains "-----BEGIN CERTIFICATE-----" .)) (contains "PRIVATE KEY" .) }}
{{- fail "ca.certificate must contain certificates in PEM and no private key: use --set-file ca.certificate=ca.pem" }}
{{- end }}
{{- $namespaces := list $.Release.Namespace }}
{{- if $.Values.csi.enabled }}
{{- $namespaces = append $namespaces $.Values.csi.namespace }}
{{- end }}
{{- range uniq $namespaces }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote $name }}
  namespace: {{ quote . }}
data:
  ca.pem: {{ quote $.Values.ca.certificate }}
{{- end }}
{{- end }}
