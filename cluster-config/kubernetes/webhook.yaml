# Generated from the chart in cluster-config/helm by `cargo xtask reference`. See docs/guides/kubernetes.md.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holdfast-webhook
  namespace: "holdfast"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-webhook
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast-webhook
  namespace: "holdfast"
---
# The webhook stores its CA here.
apiVersion: v1
kind: Secret
metadata:
  name: holdfast-webhook
  namespace: "holdfast"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-webhook
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [holdfast-webhook]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast-webhook
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: holdfast-webhook
subjects:
  - kind: ServiceAccount
    name: holdfast-webhook
    namespace: "holdfast"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-webhook
  namespace: "holdfast"
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [holdfast-webhook]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: holdfast-webhook
  namespace: "holdfast"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-webhook
subjects:
  - kind: ServiceAccount
    name: holdfast-webhook
    namespace: "holdfast"
---
apiVersion: v1
kind: Service
metadata:
  name: holdfast-webhook
  namespace: "holdfast"
spec:
  selector:
    app.kubernetes.io/name: holdfast-webhook
  ports:
    - port: 443
      targetPort: https
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: holdfast-webhook
  namespace: "holdfast"
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-webhook
  template:
    metadata:
      labels:
        app.kubernetes.io/name: holdfast-webhook
    spec:
      serviceAccountName: holdfast-webhook
      # Variables for Services, such as HOLDFAST_PORT, would look like configuration.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 35
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: holdfast-webhook
      containers:
        - name: webhook
          image: "holdfast:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          # The pod keeps serving until Services no longer route to it.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "5"]
          args:
            - kubernetes
            - webhook
            - --name=holdfast-webhook
            - "--image=holdfast:0.5.0-dev"
            - --native-sidecar
            - "--auth-path=kubernetes"
          ports:
            - name: https
              containerPort: 8443
          readinessProbe:
            httpGet:
              path: /healthz
              port: https
              scheme: HTTPS
          env:
            - name: HOLDFAST_ADDR
              value: "https://holdfast.holdfast.svc:8200"
            - name: HOLDFAST_CACERT
              value: /etc/holdfast/ca.pem
          volumeMounts:
            - name: ca
              mountPath: /etc/holdfast
              readOnly: true
      volumes:
        - name: ca
          configMap:
            name: "holdfast-ca"
            # The pod starts when the key exists.
            items:
              - key: ca.pem
                path: ca.pem
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: holdfast-webhook
webhooks:
  - name: agent.holdfast.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    timeoutSeconds: 10
    failurePolicy: Fail
    namespaceSelector:
      matchLabels:
        holdfast.dev/inject: enabled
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
        name: holdfast-webhook
        namespace: "holdfast"
        path: /mutate
