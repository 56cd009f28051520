{{- with .Values.ca.certificate }}
{{- $_ := required "ca.certificate needs ca.configMap" $.Values.ca.configMap }}
{{- if or (not (contains "-----BEGIN CERTIFICATE-----" .)) (contains "PRIVATE KEY" .) }}
{{- fail "ca.certificate must contain certificates in PEM and no private key: use --set-file ca.certificate=ca.pem" }}
{{- end }}
{{- end }}
{{- if or .Values.ca.certificate (include "holdfast.publishesCa" .) }}
{{- range include "holdfast.caNamespaces" . | fromJsonArray }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote $.Values.ca.configMap }}
  namespace: {{ quote . }}
{{- if $.Values.ca.certificate }}
data:
  ca.pem: {{ quote $.Values.ca.certificate }}
{{- else }}
# The leader adds ca.pem.
---
{{- $rules := include "holdfast.rules.ca" $.Values.ca.configMap }}
{{ include "holdfast.grant" (dict "name" (print $.Values.name "-ca") "namespace" . "rules" $rules "account" $.Values.name "accountNamespace" $.Release.Namespace) }}
{{- end }}
{{- end }}
{{- end }}
