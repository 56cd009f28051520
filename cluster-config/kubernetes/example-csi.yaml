# A pod that gets secret/app/db as a file. It needs the Secrets Store CSI driver, and the service account of example.yaml.
apiVersion: secrets-store.csi.x-k8s.io/v1
kind: SecretProviderClass
metadata:
  name: app-db
  namespace: default
spec:
  provider: holdfast
  parameters:
    roleName: app
    objects: |
      - objectName: password
        secretPath: secret/data/app/db
        secretKey: password
---
apiVersion: v1
kind: Pod
metadata:
  name: app-csi
  namespace: default
spec:
  serviceAccountName: app
  containers:
    - name: app
      image: debian:12-slim
      command: [sh, -c, "wc -c /mnt/secrets/password; sleep infinity"]
      volumeMounts:
        - name: secrets
          mountPath: /mnt/secrets
          readOnly: true
  volumes:
    - name: secrets
      csi:
        driver: secrets-store.csi.k8s.io
        readOnly: true
        volumeAttributes:
          secretProviderClass: app-db
