{{- if .Values.csi.enabled }}
{{- $name := print .Values.name "-csi" }}
{{- $own := .Values.csi }}
{{- $namespace := quote $own.namespace }}
{{- $pod := dict "name" $name "own" $own "root" . "annotations" (include "holdfast.clientAnnotations" . | fromYaml) }}
{{- if $own.createNamespace }}
{{- if eq $own.namespace .Release.Namespace }}
{{- fail "csi.namespace is the release's namespace: choose another one, or set csi.createNamespace=false" }}
{{- end }}
---
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $namespace }}
  labels:
    # The provider and the driver share a host directory.
    pod-security.kubernetes.io/enforce: privileged
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
---
{{- $rules := ternary (include "holdfast.rules.tokens" list) "" $own.allServiceAccounts }}
# The provider needs no rights if the driver passes tokens: `tokenRequests` in its CSIDriver object.
{{ include "holdfast.grant" (dict "name" $name "rules" $rules "account" $name "accountNamespace" $own.namespace) }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  template:
    metadata:
      {{- include "holdfast.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "holdfast.podSettings" $pod | nindent 6 }}
      automountServiceAccountToken: {{ $own.allServiceAccounts }}
      securityContext:
        # The directory belongs to root.
        runAsUser: 0
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: provider
          {{- include "holdfast.containerSettings" $pod | nindent 10 }}
          # The name of a socket is the `provider` of a SecretProviderClass.
          args:
            - kubernetes
            - csi
            - --socket=/providers/{{ .Values.name }}.sock
            {{- if $own.replaceVaultProvider }}
            - --socket=/providers/vault.sock
            {{- end }}
      {{- include "holdfast.client" (dict "root" . "directory" $own.providersDirectory) | trimPrefix "\n" | nindent 6 }}
{{- end }}
