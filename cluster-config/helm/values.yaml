# The defaults run three nodes on three machines. docs/guides/kubernetes.md explains how to install them.

# Name of the StatefulSet and its Service, and the prefix of all other names. Each release in a cluster needs its own.
# Enable the webhook and the controller in only one release.
name: holdfast

# Adds the release's Namespace, with the Pod Security level `restricted`. For `helm template`; `helm install` needs an
# existing namespace or --create-namespace.
createNamespace: false

image:
  repository: holdfast
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets with registry credentials, in the release's namespace and in csi.namespace. Pods with an injected agent
  # need their own.
  pullSecrets: []

# The cluster that the nodes form. These values apply only once, so an upgrade that changes any but `setupVariables`,
# `restore` and `backup.skip` fails until you confirm it.
# Without `holders` or `restore`, you initialize the first node and invite the others yourself.
cluster:
  # The key holders' public keys, from `holdfast ceremony enroll`:
  #   alice: age1…
  holders: {}
  # How many of them must approve. 0 is a majority.
  threshold: 0
  # The name by which key holders recognize the cluster. Defaults to `name`.
  displayName: ""
  # Adds the service account NAME-admin. Anyone who can create a token or a pod in this namespace can then log in as an
  # administrator. To end that, delete the role auth/kubernetes/role/NAME-admin; this value only removes the account.
  adminServiceAccount: false
  # The continuous backup. The nodes form no cluster if the location has files, so a lost one cannot come back empty.
  backup:
    # s3://BUCKET/FOLDER, az://ACCOUNT/CONTAINER/FOLDER or gs://BUCKET/FOLDER. The nodes use their workload identity, or
    # keys in `server.env`.
    url: ""
    # If the store is not the cloud's. For a private CA, set SSL_CERT_FILE in `server.env`.
    endpoint: ""
    region: ""
    # For a trial without a backup.
    skip: false
  # Input of `holdfast apply`, by file name. Policies are `policies/NAME.hcl`. The chart adds audit.hcl, secrets.hcl,
  # kubernetes.hcl, nodes.hcl, admin.hcl, backup.hcl, policies/admin.hcl and policies/NAME-node.hcl. A file with one of these
  # names replaces the chart's, and an empty one removes it.
  setup: {}
  # The variables of `server.env` and `server.envFrom` that the setup may refer to with `{ env = "NAME" }`.
  setupVariables: []
  # Makes empty nodes wait for a restore instead of forming a cluster.
  restore: false

# URL at which agents, the controller and the CSI provider reach Holdfast. Defaults to this release's Service.
address: ""

# The CA certificate that they trust.
ca:
  # ConfigMap with the key ca.pem, in the release's namespace and in csi.namespace. With "", they trust the system's CAs.
  configMap: holdfast-ca
  # With `cluster.holders` or `cluster.restore`, the nodes publish their CA there. Otherwise, or if the API has your own
  # certificate: --set-file ca.certificate=ca.pem
  certificate: ""

# How the controller and injected agents log in.
auth:
  # Mount path of the Kubernetes auth method.
  path: kubernetes
  # Audience of service account tokens. Defaults to that of the API server.
  audience: ""

# Of all pods except the CSI provider's. On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

server:
  enabled: true
  # The members of the cluster follow this number.
  replicas: 3
  # `required` puts each node on its own machine. With `preferred`, nodes share machines if there are too few.
  antiAffinity: required
  # With `OnDelete`, you restart the pods after an upgrade, and `helm --wait` does not wait for them.
  updateStrategy: RollingUpdate
  # How long a pod keeps serving before it is stopped, so that Services and load balancers can remove it.
  drainSeconds: 5
  # How long a deleted pod then goes on voting, at most, while the cluster cannot spare it.
  stopSeconds: 600
  storage:
    # Kubernetes does not let an upgrade change the size or the class.
    size: 10Gi
    # Defaults to the cluster's default StorageClass.
    className: ""
    # `Delete` deletes a pod's claim with all its data when the release is uninstalled, or when the pod is scaled away.
    # Scaling to 0 counts.
    retention:
      whenDeleted: Retain
      whenScaled: Retain
  # Auto-unseal: the [[seal]] tables of docs/reference/configuration.md. Refer to credentials in `secrets`.
  #   - type: transit
  #     name: hub
  #     address: https://hub.example.com:8200
  #     key_name: production
  #     token_file: /etc/holdfast/secrets/hub/token
  seals: []
  # Names of Secrets. Each is mounted at /etc/holdfast/secrets/NAME.
  secrets: []
  # Further DNS names and addresses for the nodes' certificates, such as that of a load balancer.
  tlsNames: []
  log:
    level: info
    format: text
  service:
    type: ClusterIP
    annotations: {}
    # For NodePort and LoadBalancer. `Local` preserves the clients' addresses.
    externalTrafficPolicy: ""
    # For LoadBalancer: the CIDR blocks that may connect.
    loadBalancerSourceRanges: []
  # With a host, the chart adds an Ingress through which key holders also reach sealed nodes.
  ingress:
    host: ""
    # Name of the Secret with the host's certificate.
    tlsSecret: ""
    className: ""
    # They must make the controller connect with TLS and verify the nodes.
    annotations: {}
    # Of the Service for key holders, for controllers that read these settings there.
    serviceAnnotations: {}
  networkPolicy:
    # Only the nodes then reach each other's Raft port.
    enabled: false
    # NetworkPolicy peers that may reach the API, beside the chart's own pods. With none, all may.
    clients: []
    # Egress rules. With any, the nodes reach only these, DNS and each other, so include the Kubernetes API server, the seal
    # and the backup location.
    egress: []
  # For cloud workload identities, such as eks.amazonaws.com/role-arn.
  serviceAccountAnnotations: {}
  # Lets game days isolate nodes. The liveness probe then only checks the port, so that an isolated pod is not restarted.
  allowFaults: false
  # Any configuration key can be set as HOLDFAST_SECTION_KEY.
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
  # For example, to copy a plugin or a PKCS#11 library into one of `volumes`.
  initContainers: []
  resources:
    requests:
      cpu: 250m
      memory: 512Mi
    limits:
      memory: 2Gi
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# What the nodes may do in Kubernetes. All namespaces that are named here must exist.
rbac:
  # The Kubernetes auth method validates tokens with the TokenReview API.
  tokenReview: true
  # For namespace selectors in roles of the auth method and of the secrets engine.
  readNamespaces: false
  # For use_annotations_as_alias_metadata of the auth method.
  readServiceAccounts: false
  # The Kubernetes secrets engine.
  engine:
    # By namespace:
    #   prod:
    #     serviceAccounts: [deployer]   # for service_account_name
    #     revocableTokens: true         # for revocable_tokens; creates and deletes Secrets
    #     roles: [reader]               # for kubernetes_role_name
    #     clusterRoles: [view]          # the same, with kubernetes_role_type=ClusterRole
    #     generatedRoles: true          # for generated_role_rules; gives every right in the namespace
    # The last three also allow tokens for every service account of the namespace.
    namespaces: {}
    # All of these in every namespace, and ClusterRoleBindings. It is equivalent to cluster-admin.
    clusterWide: false
  # Secrets sync can read and write all Secrets in these namespaces.
  sync:
    namespaces: []

# The agent injector. It acts in namespaces with the label holdfast.dev/inject=enabled.
webhook:
  enabled: false
  replicas: 2
  # Acts without the label too. This takes all annotated pods from Vault's injector.
  allNamespaces: false
  # While the webhook is down, `Fail` refuses pods that ask for secrets, and `Ignore` starts them without secrets.
  failurePolicy: Fail
  # How long a pod keeps serving before it is stopped, so that Services and load balancers can remove it.
  drainSeconds: 5
  # Image of the injected agents, with `holdfast` on its PATH. Defaults to `image`.
  agentImage: ""
  # Runs the agent as a native sidecar. By default it does from Kubernetes 1.29 on, unless `agentImage` is set. That image
  # must have the chart's version of Holdfast, and `test`.
  nativeSidecar: null
  # Admits pods with unknown or unsupported annotations, with a warning.
  ignoreUnsupportedAnnotations: false
  resources:
    requests:
      cpu: 20m
      memory: 32Mi
    limits:
      memory: 256Mi
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# Syncs HoldfastSecret resources to Kubernetes Secrets.
controller:
  enabled: false
  # One replica is active, and the others are standbys.
  replicas: 2
  # The namespaces in which it may write Secrets and restart workloads, each with the service accounts that it may use:
  #   prod: [app, worker]
  serviceAccounts: {}
  # Gives it these rights for all service accounts in all namespaces. It is equivalent to cluster-admin.
  allServiceAccounts: false
  resources:
    requests:
      cpu: 20m
      memory: 32Mi
    limits:
      memory: 512Mi
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# The provider for the Secrets Store CSI driver. Install the driver with `tokenRequests` for the audience `vault`.
csi:
  enabled: false
  # It needs a host directory, so it has its own namespace with the Pod Security level `privileged`.
  namespace: holdfast-csi
  createNamespace: true
  # The directory in which the driver looks for providers.
  providersDirectory: /etc/kubernetes/secrets-store-csi-providers
  # Also serves `provider: vault`. Uninstall Vault's provider first.
  replaceVaultProvider: false
  # Lets it create tokens for all service accounts, for a driver without `tokenRequests`. It is equivalent to cluster-admin.
  allServiceAccounts: false
  resources:
    requests:
      cpu: 20m
      memory: 32Mi
    limits:
      memory: 128Mi
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations:
    - operator: Exists
  priorityClassName: ""

# For the Prometheus Operator.
monitoring:
  # The labels by which Prometheus selects these objects.
  labels: {}
  serviceMonitor:
    enabled: false
    # Name of a Secret with the key `token`; see docs/operations/monitoring.md.
    tokenSecret: ""
    interval: 15s
  # The alerts of cluster-config/monitoring. They cover all releases, so enable them in one.
  prometheusRule:
    enabled: false

# Further objects of the release. An item that is a string is a Helm template.
extraObjects: []
