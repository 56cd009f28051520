{{/*
A role with its binding. Takes name, rules (YAML), account and accountNamespace. With a namespace it is a Role, and
without one a ClusterRole.
*/}}
{{- define "holdfast.grant" -}}
{{- $kind := ternary "ClusterRole" "Role" (empty .namespace) -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ .name }}
  {{- with .namespace }}
  namespace: {{ quote . }}
  {{- end }}
rules:
  {{- .rules | trim | default "[]" | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ .name }}
  {{- with .namespace }}
  namespace: {{ quote . }}
  {{- end }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ .name }}
subjects:
  - kind: ServiceAccount
    name: {{ .account }}
    namespace: {{ quote .accountNamespace }}
{{- end }}

{{/* Takes the names of service accounts. An empty list stands for all. */}}
{{- define "holdfast.rules.tokens" }}
- apiGroups: [""]
  resources: [serviceaccounts/token]
  {{- with . }}
  resourceNames: {{ toJson . }}
  {{- end }}
  verbs: [create]
{{- end }}

{{- define "holdfast.rules.secrets" }}
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, update, delete]
{{- end }}

{{/* Takes the values below `rbac`. */}}
{{- define "holdfast.rules.read" }}
{{- if .readNamespaces }}
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
{{- end }}
{{- if .readServiceAccounts }}
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get]
{{- end }}
{{- end }}

{{/* Takes an entry of rbac.engine.namespaces, and `clusterWide`. */}}
{{- define "holdfast.rules.engine" }}
{{- if or .roles .clusterRoles .generatedRoles }}
{{- /* The names of generated service accounts are random. */}}
{{- include "holdfast.rules.tokens" list }}
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [create, delete]
- apiGroups: [rbac.authorization.k8s.io]
  resources: [rolebindings{{ if .clusterWide }}, clusterrolebindings{{ end }}]
  verbs: [create, delete]
{{- else if .serviceAccounts }}
{{- include "holdfast.rules.tokens" .serviceAccounts }}
{{- end }}
{{- if .revocableTokens }}
- apiGroups: [""]
  resources: [secrets]
  verbs: [create, delete]
{{- end }}
{{- with .roles }}
- apiGroups: [rbac.authorization.k8s.io]
  resources: [roles]
  resourceNames: {{ toJson . }}
  verbs: [bind]
{{- end }}
{{- with .clusterRoles }}
- apiGroups: [rbac.authorization.k8s.io]
  resources: [clusterroles]
  resourceNames: {{ toJson . }}
  verbs: [bind]
{{- end }}
{{- if .generatedRoles }}
- apiGroups: [rbac.authorization.k8s.io]
  resources: [roles{{ if .clusterWide }}, clusterroles{{ end }}]
  verbs: [create, delete, bind, escalate]
{{- end }}
{{- end }}

{{/* What the controller does in a namespace. Takes the names of service accounts. */}}
{{- define "holdfast.rules.controller.namespace" }}
{{- include "holdfast.rules.tokens" . }}
{{- include "holdfast.rules.secrets" . }}
- apiGroups: [apps]
  resources: [deployments, statefulsets, daemonsets]
  verbs: [get, patch]
{{- end }}

{{/* Takes the values below `controller`. */}}
{{- define "holdfast.rules.controller.cluster" }}
- apiGroups: [holdfast.dev]
  resources: [holdfastsecrets]
  verbs: [list, watch]
- apiGroups: [holdfast.dev]
  resources: [holdfastsecrets/status]
  verbs: [patch]
{{- if .allServiceAccounts }}
{{- include "holdfast.rules.controller.namespace" list }}
{{- end }}
{{- end }}

{{- define "holdfast.rules.controller.lease" }}
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [holdfast-controller]
  verbs: [get, update]
{{- end }}

{{/* These two take the webhook's name. */}}
{{- define "holdfast.rules.webhook.secret" }}
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [{{ . }}]
  verbs: [get, update]
{{- end }}

{{- define "holdfast.rules.webhook.configuration" }}
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [{{ . }}]
  verbs: [get, patch]
{{- end }}

{{/* What the nodes do with their own release. Takes its name. */}}
{{- define "holdfast.rules.release" }}
- apiGroups: [apps]
  resources: [statefulsets]
  resourceNames: [{{ . }}]
  verbs: [get]
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [{{ . }}-state]
  verbs: [get, patch]
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [{{ . }}-initial-holders, {{ . }}-initial-setup]
  verbs: [get, patch]
{{- end }}

{{/* Takes the name of the ConfigMap. */}}
{{- define "holdfast.rules.ca" }}
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [{{ quote . }}]
  verbs: [get, patch]
{{- end }}
