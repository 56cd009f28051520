{{- if .Values.webhook.enabled }}
{{- $name := print .Values.name "-webhook" }}
{{- $namespace := quote .Release.Namespace }}
{{- $own := .Values.webhook }}
{{- $pod := dict "name" $name "own" $own "root" . "annotations" (include "holdfast.clientAnnotations" . | fromYaml) }}
{{- $grant := dict "name" $name "account" $name "accountNamespace" .Release.Namespace }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
---
# The webhook stores its CA here.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
---
{{ include "holdfast.grant" (merge (dict "namespace" .Release.Namespace "rules" (include "holdfast.rules.webhook.secret" $name)) $grant) }}
---
{{ include "holdfast.grant" (merge (dict "rules" (include "holdfast.rules.webhook.configuration" $name)) $grant) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
spec:
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    - port: 443
      targetPort: https
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
spec:
  replicas: {{ $own.replicas }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  template:
    metadata:
      {{- include "holdfast.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "holdfast.podSettings" $pod | nindent 6 }}
      terminationGracePeriodSeconds: {{ add 30 (dig "drainSeconds" 5 $own) }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      affinity:
        {{- include "holdfast.spread" $name | nindent 8 }}
      containers:
        - name: webhook
          {{- include "holdfast.containerSettings" $pod | nindent 10 }}
          {{- include "holdfast.drain" $own | nindent 10 }}
          args:
            - kubernetes
            - webhook
            - --name={{ $name }}
            - {{ printf "--image=%s" ($own.agentImage | default (include "holdfast.image" .)) | quote }}
            {{- $native := and (not $own.agentImage) (semverCompare ">=1.29.0-0" .Capabilities.KubeVersion.Version) }}
            {{- if kindIs "bool" $own.nativeSidecar | ternary $own.nativeSidecar $native }}
            - --native-sidecar
            {{- end }}
            {{- if $own.ignoreUnsupportedAnnotations }}
            - --ignore-unsupported-annotations
            {{- end }}
            {{- include "holdfast.loginArguments" . | nindent 12 }}
          ports:
            - name: https
              containerPort: 8443
          readinessProbe:
            httpGet:
              path: /healthz
              port: https
              scheme: HTTPS
      {{- include "holdfast.client" (dict "root" .) | trimPrefix "\n" | nindent 6 }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ $name }}
webhooks:
  - name: agent.holdfast.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    timeoutSeconds: 10
    failurePolicy: {{ $own.failurePolicy }}
    namespaceSelector:
      {{- if not $own.allNamespaces }}
      matchLabels:
        holdfast.dev/inject: enabled
      {{- end }}
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, kube-public, kube-node-lease]
    # Other pods do not depend on the webhook.
    matchConditions:
      - name: asks-for-the-agent
        expression: >-
          has(object.metadata.annotations) &&
          ('holdfast.dev/agent-inject' in object.metadata.annotations ||
          'vault.hashicorp.com/agent-inject' in object.metadata.annotations)
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    # The webhook fills in the CA bundle.
    clientConfig:
      service:
        name: {{ $name }}
        namespace: {{ $namespace }}
        path: /mutate
{{- end }}
