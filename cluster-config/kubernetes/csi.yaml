# A provider for the Secrets Store CSI driver, which must be installed too. It understands SecretProviderClasses for Vault.
apiVersion: v1
kind: Namespace
metadata:
  name: holdfast-csi
  labels:
    # The provider and the driver share a host directory.
    pod-security.kubernetes.io/enforce: privileged
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast-csi
  namespace: holdfast-csi
---
# Not needed if the driver passes tokens: `tokenRequests` in its CSIDriver object.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-csi
rules:
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    verbs: [create]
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
    namespace: holdfast-csi
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: holdfast-csi
  namespace: holdfast-csi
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
      tolerations:
        - operator: Exists
      containers:
        - name: provider
          image: holdfast:0.1.0
          # The first socket serves `provider: holdfast`, the second one `provider: vault`. Remove the second one if Vault's own
          # provider is installed too.
          args:
            - kubernetes
            - csi
            - --socket=/providers/holdfast.sock
            - --socket=/providers/vault.sock
          env:
            - name: HOLDFAST_ADDR
              value: https://holdfast.holdfast.svc:8200
            - name: HOLDFAST_CACERT
              value: /etc/holdfast/ca.pem
          resources:
            requests:
              cpu: 20m
              memory: 32Mi
            limits:
              memory: 128Mi
          securityContext:
            # The directory belongs to root.
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: providers
              mountPath: /providers
            - name: ca
              mountPath: /etc/holdfast
              readOnly: true
      volumes:
        - name: providers
          hostPath:
            path: /etc/kubernetes/secrets-store-csi-providers
            type: DirectoryOrCreate
        - name: ca
          configMap:
            name: holdfast-ca
