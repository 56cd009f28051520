# An application in the namespace `default` that gets secret/app/db in two ways. Keep the one that suits you.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: app
  namespace: default
---
# 1. As a Kubernetes Secret, which the controller keeps up to date.
apiVersion: holdfast.dev/v1
kind: HoldfastSecret
metadata:
  name: app-db
  namespace: default
spec:
  path: secret/app/db
  role: app
  serviceAccount: app
  keys:
    DB_PASSWORD: password
  restart:
    - kind: Deployment
      name: app
---
# The controller's rights in this namespace. The chart's value controller.serviceAccounts grants the same.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: app-holdfast-controller
  namespace: default
rules:
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [app]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, update, delete]
  - apiGroups: [apps]
    resources: [deployments, statefulsets, daemonsets]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: app-holdfast-controller
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: app-holdfast-controller
subjects:
  - kind: ServiceAccount
    name: holdfast-controller
    namespace: holdfast
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
  namespace: default
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: app
  template:
    metadata:
      labels:
        app.kubernetes.io/name: app
      annotations:
        # 2. As a file in memory, which the agent keeps up to date: /vault/secrets/db.env
        # The namespace needs the label holdfast.dev/inject=enabled.
        holdfast.dev/agent-inject: "true"
        holdfast.dev/role: app
        holdfast.dev/agent-inject-template-db.env: |
          {{ with secret "secret/data/app/db" }}DB_PASSWORD={{ .Data.data.password }}{{ end }}
    spec:
      serviceAccountName: app
      containers:
        - name: app
          image: debian:12-slim
          command: [sh, -c, "wc -c /vault/secrets/db.env; sleep infinity"]
          env:
            - name: DB_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: app-db
                  key: DB_PASSWORD
