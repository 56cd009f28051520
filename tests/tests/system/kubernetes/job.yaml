# It needs its secret and the agent's proxy as soon as it starts.
apiVersion: batch/v1
kind: Job
metadata:
  name: report
  namespace: default
spec:
  backoffLimit: 0
  template:
    metadata:
      annotations:
        holdfast.dev/agent-inject: "true"
        holdfast.dev/role: app
        holdfast.dev/agent-cache-enable: "true"
        holdfast.dev/agent-inject-template-password: '{{ with secret "secret/data/app/db" }}{{ .Data.data.password }}{{ end }}'
    spec:
      serviceAccountName: app
      restartPolicy: Never
      containers:
        - name: report
          image: busybox:test
          command: [sh, -ec, "cat /vault/secrets/password; wget -qO- http://127.0.0.1:8200/v1/secret/data/app/db"]
