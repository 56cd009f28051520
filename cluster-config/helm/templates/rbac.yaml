{{- if .Values.server.enabled }}
{{- $name := .Values.name }}
{{- $account := dict "account" $name "accountNamespace" .Release.Namespace }}
{{- with include "holdfast.rules.read" .Values.rbac }}
---
{{ include "holdfast.grant" (merge (dict "name" (print $name "-read") "rules" .) $account) }}
{{- end }}
{{- range $namespace, $allowed := .Values.rbac.engine.namespaces }}
{{- $rules := include "holdfast.rules.engine" $allowed }}
---
{{ include "holdfast.grant" (merge (dict "name" (print $name "-engine") "namespace" $namespace "rules" $rules) $account) }}
{{- end }}
{{- if .Values.rbac.engine.clusterWide }}
{{- $rules := include "holdfast.rules.engine" (dict "clusterWide" true "generatedRoles" true "revocableTokens" true) }}
---
{{ include "holdfast.grant" (merge (dict "name" (print $name "-engine") "rules" $rules) $account) }}
{{- end }}
{{- range .Values.rbac.sync.namespaces }}
{{- $rules := include "holdfast.rules.secrets" . }}
---
{{ include "holdfast.grant" (merge (dict "name" (print $name "-sync") "namespace" . "rules" $rules) $account) }}
{{- end }}
{{- end }}
