# Generated from the chart in cluster-config/helm by `cargo xtask reference`. See docs/guides/kubernetes.md.
apiVersion: v1
kind: Namespace
metadata:
  name: "holdfast"
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holdfast
  namespace: "holdfast"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast
  namespace: "holdfast"
---
# The nodes store the bootstrap key here, and later that their cluster exists.
apiVersion: v1
kind: Secret
metadata:
  name: holdfast-state
  namespace: "holdfast"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-release
  namespace: "holdfast"
data:
  values.json: |
    {
      "apiCa": "",
      "bootstrap": "\n[bootstrap]\nname = \"holdfast\"\npublic_key = \"\"\nexpires = \"2200-01-01T00:00:00Z\"\nrestore = true\nca_file = \"ca.pem\"\n[[bootstrap.node]]\naddress = \"holdfast-0.holdfast-nodes.holdfast.svc\"\n[[bootstrap.node]]\naddress = \"holdfast-1.holdfast-nodes.holdfast.svc\"\n[[bootstrap.node]]\naddress = \"holdfast-2.holdfast-nodes.holdfast.svc\"\n[bootstrap.join]\nmethod = \"kubernetes\"\nmount_path = \"auth/kubernetes\"\nconfig = { role = \"holdfast-node\", token_path = \"/etc/holdfast/join/token\" }\n",
      "caConfigMaps": [],
      "checksums": {
        "holders": "",
        "setup": ""
      },
      "holdersChecksum": "f6fa7209ef1bbf881559d671e05b4f0ffedefeedc078f19665df12ae017e659e",
      "replicas": 3,
      "setup": {},
      "setupChecksum": "39911d5bb683c169045a2b8b18e0c21c885c779a8d638b6b31689b6cf65f2f35",
      "start": "manual"
    }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-initial-holders
  namespace: "holdfast"
  annotations:
    kubernetes.io/description: |-
      The values below `cluster` apply only to a new cluster.
      Check holders, threshold and displayName. A rekey changes the first two. When the cluster matches these values, confirm that:
      echo '{"apiVersion":"v1","data":{"checksum":""},"immutable":true,"kind":"ConfigMap","metadata":{"annotations":{"meta.helm.sh/release-name":"holdfast","meta.helm.sh/release-namespace":"holdfast"},"labels":{"app.kubernetes.io/managed-by":"Helm"},"name":"holdfast-initial-holders","namespace":"holdfast"}}' | kubectl replace --force -f -
    # It remains with the claims, on which a later release would run the same cluster.
    helm.sh/resource-policy: keep
data:
  checksum: ""
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-initial-setup
  namespace: "holdfast"
  annotations:
    kubernetes.io/description: |-
      The values below `cluster` apply only to a new cluster.
      Check setup, backup and adminServiceAccount. `holdfast apply` changes them, the last in the role holdfast-admin. When the cluster matches these values, confirm that:
      echo '{"apiVersion":"v1","data":{"checksum":""},"immutable":true,"kind":"ConfigMap","metadata":{"annotations":{"meta.helm.sh/release-name":"holdfast","meta.helm.sh/release-namespace":"holdfast"},"labels":{"app.kubernetes.io/managed-by":"Helm"},"name":"holdfast-initial-setup","namespace":"holdfast"}}' | kubectl replace --force -f -
    # It remains with the claims, on which a later release would run the same cluster.
    helm.sh/resource-policy: keep
data:
  checksum: ""
---
# The auth method `kubernetes` validates tokens with the TokenReview API.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast-token-review
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:auth-delegator
subjects:
  - kind: ServiceAccount
    name: holdfast
    namespace: "holdfast"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-release
  namespace: "holdfast"
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [holdfast]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [holdfast-state]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [holdfast-initial-holders, holdfast-initial-setup]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: holdfast-release
  namespace: "holdfast"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-release
subjects:
  - kind: ServiceAccount
    name: holdfast
    namespace: "holdfast"
---
# The Service for clients. It routes to unsealed nodes only.
apiVersion: v1
kind: Service
metadata:
  name: holdfast
  namespace: "holdfast"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: holdfast
  ports:
    - name: https
      port: 8200
---
# The headless Service gives each node a stable DNS name. Sealed nodes need theirs too.
apiVersion: v1
kind: Service
metadata:
  name: holdfast-nodes
  namespace: "holdfast"
  labels:
    app.kubernetes.io/name: holdfast-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: holdfast
  ports:
    - name: https
      port: 8200
    - name: peer
      port: 8201
      protocol: UDP
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holdfast
  namespace: "holdfast"
spec:
  serviceName: holdfast-nodes
  replicas: 3
  # After a power failure, no node is ready until a quorum is running.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # Without it, a pod that is deleted during an update would come back unchanged.
    rollingUpdate:
      partition: 0
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast
  template:
    metadata:
      labels:
        app.kubernetes.io/name: holdfast
    spec:
      serviceAccountName: holdfast
      # Variables for Services, such as HOLDFAST_PORT, would look like configuration.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 605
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
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: holdfast
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast
      containers:
        - name: holdfast
          image: "holdfast:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 250m
              memory: 512Mi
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
          # Nothing here depends on `replicas`, so scaling restarts no node.
          args:
            - server
            - --data-dir=/var/lib/holdfast/node
            - --address=$(POD_NAME).holdfast-nodes.$(POD_NAMESPACE).svc
            # The first node creates the cluster. The others wait for an invitation in the Secret `holdfast-invitations`.
            - --join=holdfast-0.holdfast-nodes.$(POD_NAMESPACE).svc,holdfast-1.holdfast-nodes.$(POD_NAMESPACE).svc,holdfast-2.holdfast-nodes.$(POD_NAMESPACE).svc,holdfast.$(POD_NAMESPACE).svc
            - --token-file=/etc/holdfast/invitations/$(POD_NAME)
          env:
            # Not a flag, so that an older image still starts.
            - name: HOLDFAST_STATEFULSET
              value: holdfast
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # For `kubectl exec`. `holdfast login` stores the token in HOME.
            - name: HOLDFAST_CACERT
              value: /var/lib/holdfast/node/ca.pem
            - name: HOME
              value: /tmp
            - name: HOLDFAST_LOG_LEVEL
              value: info
            - name: HOLDFAST_LOG_FORMAT
              value: text
          ports:
            - name: https
              containerPort: 8200
            - name: peer
              containerPort: 8201
              protocol: UDP
          # Nodes that wait for an invitation do not listen yet.
          startupProbe:
            httpGet:
              path: /v1/sys/health?sealedcode=200&uninitcode=200&standbycode=200&haunhealthycode=200
              port: https
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 43200
          # A sealed node passes the liveness probe, because it still replicates and votes.
          livenessProbe:
            httpGet:
              path: /v1/sys/health?sealedcode=200&uninitcode=200&standbycode=200&haunhealthycode=200
              port: https
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          # The next pod is updated or evicted only when this one votes and reaches the others.
          readinessProbe:
            httpGet:
              path: /v1/sys/health?standbyok=true&fullmember=true
              port: https
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 4
            # By then, the other nodes have learned it too.
            successThreshold: 3
          volumeMounts:
            - name: data
              mountPath: /var/lib/holdfast
            - name: invitations
              mountPath: /etc/holdfast/invitations
              readOnly: true
            - name: holdfast-release
              mountPath: /etc/holdfast/release
              readOnly: true
            - name: holdfast-join
              mountPath: /etc/holdfast/join
              readOnly: true
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: invitations
          secret:
            secretName: holdfast-invitations
            optional: true
        - name: holdfast-release
          configMap:
            name: holdfast-release
        # The role for joining accepts only this audience.
        - name: holdfast-join
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  audience: holdfast-node
                  expirationSeconds: 600
        - name: tmp
          emptyDir:
            medium: Memory
            sizeLimit: 64Mi
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
