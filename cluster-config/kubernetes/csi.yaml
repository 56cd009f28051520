# Generated from the chart in cluster-config/helm by `cargo xtask reference`. See docs/guides/kubernetes.md.
apiVersion: v1
kind: Namespace
metadata:
  name: "holdfast-csi"
  labels:
    # The provider and the driver share a host directory.
    pod-security.kubernetes.io/enforce: privileged
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast-csi
  namespace: "holdfast-csi"
---
# The provider needs no rights if the driver passes tokens: `tokenRequests` in its CSIDriver object.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-csi
rules:
  []
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast-csi
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: holdfast-csi
subjects:
  - kind: ServiceAccount
    name: holdfast-csi
    namespace: "holdfast-csi"
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: holdfast-csi
  namespace: "holdfast-csi"
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-csi
  template:
    metadata:
      labels:
        app.kubernetes.io/name: holdfast-csi
    spec:
      serviceAccountName: holdfast-csi
      # Variables for Services, such as HOLDFAST_PORT, would look like configuration.
      enableServiceLinks: false
      tolerations:
        - operator: Exists
      automountServiceAccountToken: false
      securityContext:
        # The directory belongs to root.
        runAsUser: 0
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: provider
          image: "holdfast:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 20m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          # The name of a socket is the `provider` of a SecretProviderClass.
          args:
            - kubernetes
            - csi
            - --socket=/providers/holdfast.sock
          env:
            - name: HOLDFAST_ADDR
              value: "https://holdfast.holdfast.svc:8200"
            - name: HOLDFAST_CACERT
              value: /etc/holdfast/ca.pem
          volumeMounts:
            - name: providers
              mountPath: /providers
            - name: ca
              mountPath: /etc/holdfast
              readOnly: true
      volumes:
        - name: providers
          hostPath:
            path: "/etc/kubernetes/secrets-store-csi-providers"
            type: DirectoryOrCreate
        - name: ca
          configMap:
            name: "holdfast-ca"
            # The pod starts when the key exists.
            items:
              - key: ca.pem
                path: ca.pem
