# For kind, minikube and other clusters with one machine. The data is not replicated.
server:
  replicas: 1
  antiAffinity: preferred
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
webhook:
  replicas: 1
controller:
  replicas: 1
