{{- range .Values.extraObjects }}
---
{{- /* Objects stay as they are, because they can contain the agent's templates. */}}
{{ if kindIs "string" . }}{{ tpl . $ }}{{ else }}{{ toYaml . }}{{ end }}
{{- end }}
