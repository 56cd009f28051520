# Generated from the chart in cluster-config/helm by `cargo xtask reference`. See docs/guides/kubernetes.md.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast-controller
  namespace: "holdfast"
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
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-controller
rules:
  - apiGroups: [holdfast.dev]
    resources: [holdfastsecrets]
    verbs: [list, watch]
  - apiGroups: [holdfast.dev]
    resources: [holdfastsecrets/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: holdfast-controller
subjects:
  - kind: ServiceAccount
    name: holdfast-controller
    namespace: "holdfast"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-controller
  namespace: "holdfast"
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [holdfast-controller]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: holdfast-controller
  namespace: "holdfast"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-controller
subjects:
  - kind: ServiceAccount
    name: holdfast-controller
    namespace: "holdfast"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: holdfast-controller
  namespace: "holdfast"
spec:
  # One replica is active, and the others are standbys.
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-controller
  template:
    metadata:
      labels:
        app.kubernetes.io/name: holdfast-controller
    spec:
      serviceAccountName: holdfast-controller
      # Variables for Services, such as HOLDFAST_PORT, would look like configuration.
      enableServiceLinks: false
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
                    app.kubernetes.io/name: holdfast-controller
      containers:
        - name: controller
          image: "holdfast:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 20m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          args:
            - kubernetes
            - controller
            - --health-listen=[::]:8080
            - "--auth-path=kubernetes"
          readinessProbe:
            httpGet:
              path: /healthz
              port: 8080
            periodSeconds: 3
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
