{{- if .Values.controller.enabled }}
{{- $name := print .Values.name "-controller" }}
{{- $namespace := quote .Release.Namespace }}
{{- $own := .Values.controller }}
{{- $pod := dict "name" $name "own" $own "root" . "annotations" (include "holdfast.clientAnnotations" . | fromYaml) }}
{{- $grant := dict "name" $name "account" $name "accountNamespace" .Release.Namespace }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: holdfastsecrets.holdfast.dev
  annotations:
    # Deleting the definition would delete all HoldfastSecrets, and their Secrets with them.
    helm.sh/resource-policy: keep
spec:
  group: holdfast.dev
  scope: Namespaced
  names:
    kind: HoldfastSecret
    singular: holdfastsecret
    plural: holdfastsecrets
    shortNames: [hfs]
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Path
          type: string
          jsonPath: .spec.path
        - name: Synced
          type: string
          jsonPath: .status.conditions[?(@.type=="Synced")].status
        - name: Reason
          type: string
          jsonPath: .status.conditions[?(@.type=="Synced")].reason
        - name: Changed
          type: date
          jsonPath: .status.changed
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [path, role]
              properties:
                path:
                  type: string
                  minLength: 1
                  description: The secret, as in `holdfast kv get`.
                role:
                  type: string
                  minLength: 1
                  description: Role of the auth method `kubernetes` in Holdfast.
                serviceAccount:
                  type: string
                  default: default
                  description: The service account in this namespace that reads the secret.
                keys:
                  type: object
                  maxProperties: 200
                  additionalProperties:
                    type: string
                  description: Keys of the Kubernetes Secret, each with a field of the secret. By default all fields.
                target:
                  type: string
                  description: Name of the Kubernetes Secret. By default that of this object.
                type:
                  type: string
                  default: Opaque
                  description: Type of the Kubernetes Secret.
                refreshSeconds:
                  type: integer
                  minimum: 10
                  maximum: 86400
                  default: 300
                  description: How often the secret is read. Changes to which the service account may subscribe are read at once.
                restart:
                  type: array
                  maxItems: 20
                  description: Workloads in this namespace that are restarted when the secret changes.
                  items:
                    type: object
                    required: [kind, name]
                    properties:
                      kind:
                        type: string
                        enum: [Deployment, StatefulSet, DaemonSet]
                      name:
                        type: string
                        minLength: 1
            status:
              type: object
              x-kubernetes-preserve-unknown-fields: true
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
---
{{ include "holdfast.grant" (merge (dict "rules" (include "holdfast.rules.controller.cluster" $own)) $grant) }}
---
{{ include "holdfast.grant" (merge (dict "namespace" .Release.Namespace "rules" (include "holdfast.rules.controller.lease" .)) $grant) }}
{{- range $where, $accounts := $own.serviceAccounts }}
{{- $rules := include "holdfast.rules.controller.namespace" $accounts }}
---
{{ include "holdfast.grant" (merge (dict "name" (print $name "-secrets") "namespace" $where "rules" $rules) $grant) }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
spec:
  # One replica is active, and the others are standbys.
  replicas: {{ $own.replicas }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  template:
    metadata:
      {{- include "holdfast.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "holdfast.podSettings" $pod | nindent 6 }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      affinity:
        {{- include "holdfast.spread" $name | nindent 8 }}
      containers:
        - name: controller
          {{- include "holdfast.containerSettings" $pod | nindent 10 }}
          args:
            - kubernetes
            - controller
            - --health-listen=[::]:8080
            {{- include "holdfast.loginArguments" . | nindent 12 }}
          readinessProbe:
            httpGet:
              path: /healthz
              port: 8080
            periodSeconds: 3
      {{- include "holdfast.client" (dict "root" .) | trimPrefix "\n" | nindent 6 }}
{{- end }}
