{{- $name := .Values.name }}
{{- $namespace := quote .Release.Namespace }}
{{- $own := .Values.server }}
{{- $pod := dict "name" $name "own" $own "root" . "annotations" dict }}
{{- $start := include "holdfast.start" . }}
{{- include "holdfast.checkCluster" . }}
{{- include "holdfast.checkName" . }}
{{- if .Values.createNamespace }}
---
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $namespace }}
  labels:
    pod-security.kubernetes.io/enforce: restricted
{{- end }}
{{- if $own.enabled }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  {{- with $own.serviceAccountAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- if dig "adminServiceAccount" false (.Values.cluster | default dict) }}
---
# Its tokens log in as an administrator.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-admin
  namespace: {{ $namespace }}
automountServiceAccountToken: false
{{- end }}
---
# The nodes store the bootstrap key here, and later that their cluster exists.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-state
  namespace: {{ $namespace }}
---
{{ include "holdfast.grant" (dict "name" (print $name "-release") "namespace" .Release.Namespace "rules" (include "holdfast.rules.release" $name) "account" $name "accountNamespace" .Release.Namespace) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-release
  namespace: {{ $namespace }}
data:
  values.json: |
    {{- include "holdfast.releaseValues" . | nindent 4 }}
{{- include "holdfast.initialConfigMaps" . }}
{{- if .Values.rbac.tokenReview }}
---
# The auth method `kubernetes` validates tokens with the TokenReview API.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-token-review
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:auth-delegator
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ $namespace }}
{{- end }}
---
# The Service for clients. It routes to unsealed nodes only.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  {{- with $own.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $own.service.type }}
  {{- with $own.service.externalTrafficPolicy }}
  {{- if eq $own.service.type "ClusterIP" }}
  {{- fail "server.service.externalTrafficPolicy needs the type NodePort or LoadBalancer" }}
  {{- end }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with $own.service.loadBalancerSourceRanges }}
  {{- if ne $own.service.type "LoadBalancer" }}
  {{- fail "server.service.loadBalancerSourceRanges needs the type LoadBalancer" }}
  {{- end }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    - name: https
      port: 8200
---
# The headless Service gives each node a stable DNS name. Sealed nodes need theirs too.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  namespace: {{ $namespace }}
  labels:
    app.kubernetes.io/name: {{ $name }}-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    - name: https
      port: 8200
    - name: peer
      port: 8201
      protocol: UDP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
---
{{- $domain := printf "%s-nodes.$(POD_NAMESPACE).svc" $name }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $own.replicas }}
  # After a power failure, no node is ready until a quorum is running.
  podManagementPolicy: Parallel
  updateStrategy:
    {{- if eq ($own.updateStrategy | default "") "OnDelete" }}
    type: OnDelete
    rollingUpdate: null
    {{- else }}
    type: RollingUpdate
    # Without it, a pod that is deleted during an update would come back unchanged.
    rollingUpdate:
      partition: 0
    {{- end }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ dig "retention" "whenDeleted" "Retain" $own.storage }}
    whenScaled: {{ dig "retention" "whenScaled" "Retain" $own.storage }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  template:
    metadata:
      {{- include "holdfast.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "holdfast.podSettings" $pod | nindent 6 }}
      terminationGracePeriodSeconds: {{ add (dig "stopSeconds" 600 $own) (dig "drainSeconds" 5 $own) }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      affinity:
        {{- if eq $own.antiAffinity "required" }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: {{ $name }}
        {{- else }}
        {{- include "holdfast.spread" $name | nindent 8 }}
        {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $name }}
      {{- with $own.initContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: holdfast
          {{- include "holdfast.containerSettings" $pod | nindent 10 }}
          {{- include "holdfast.drain" $own | nindent 10 }}
          # Nothing here depends on `replicas`, so scaling restarts no node.
          args:
            - server
            - --data-dir=/var/lib/holdfast/node
            - --address=$(POD_NAME).{{ $domain }}
            {{- if eq $start "manual" }}
            # The first node creates the cluster. The others wait for an invitation in the Secret `{{ $name }}-invitations`.
            - --join={{ range until 3 }}{{ $name }}-{{ . }}.{{ $domain }},{{ end }}{{ $name }}.$(POD_NAMESPACE).svc
            - --token-file=/etc/holdfast/invitations/$(POD_NAME)
            {{- else }}
            - --statefulset={{ $name }}
            {{- end }}
          env:
            {{- if eq $start "manual" }}
            # Not a flag, so that an older image still starts.
            - name: HOLDFAST_STATEFULSET
              value: {{ $name }}
            {{- end }}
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
              value: {{ $own.log.level }}
            - name: HOLDFAST_LOG_FORMAT
              value: {{ $own.log.format }}
            {{- with $own.tlsNames }}
            - name: HOLDFAST_PEER_TLS_NAMES
              value: {{ join "," . | quote }}
            {{- end }}
            {{- if $own.allowFaults }}
            - name: HOLDFAST_GAMEDAY_ALLOW_FAULTS
              value: "true"
            {{- end }}
            {{- with $own.seals }}
            - name: HOLDFAST_SEAL
              value: {{ toJson . | quote }}
            {{- end }}
            {{- $variables := dict }}
            {{- range $own.env }}
            {{- $_ := set $variables .name (lower (toString .value)) }}
            {{- end }}
            {{- $endpoint := dig "backup" "endpoint" "" (.Values.cluster | default dict) }}
            {{- if and $endpoint (not (hasKey $variables "HOLDFAST_OUTBOUND_CLOUD_IDENTITY_HOSTS")) }}
            - name: HOLDFAST_OUTBOUND_CLOUD_IDENTITY_HOSTS
              value: {{ (urlParse $endpoint).hostname | quote }}
            {{- end }}
            {{- with $own.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with $own.envFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - name: https
              containerPort: 8200
            - name: peer
              containerPort: 8201
              protocol: UDP
          {{- $alive := "/v1/sys/health?sealedcode=200&uninitcode=200&standbycode=200&haunhealthycode=200" }}
          {{- /* The kubelet's HTTP probes have no client certificate. */}}
          {{- $mutual := not (has (get $variables "HOLDFAST_API_TLS_REQUIRE_AND_VERIFY_CLIENT_CERT") (list "" "false")) }}
          {{- if and $mutual (not (hasKey $variables "HOLDFAST_CLIENT_CERT")) }}
          {{- fail "server.env: mutual TLS needs HOLDFAST_CLIENT_CERT, for the readiness probe and for joining" }}
          {{- end }}
          {{- if and $mutual (not .Values.address) (or .Values.csi.enabled .Values.controller.enabled) }}
          {{- fail "address: csi and controller have no client certificate, so with mutual TLS they need a proxy that has one" }}
          {{- end }}
          # Nodes that wait for an invitation do not listen yet.
          startupProbe:
            {{- if $mutual }}
            tcpSocket:
              port: https
            {{- else }}
            httpGet:
              path: {{ $alive }}
              port: https
              scheme: HTTPS
            {{- end }}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 43200
          # A sealed node passes the liveness probe, because it still replicates and votes.
          livenessProbe:
            {{- if or $mutual $own.allowFaults }}
            tcpSocket:
              port: https
            {{- else }}
            httpGet:
              path: {{ $alive }}
              port: https
              scheme: HTTPS
            {{- end }}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          # The next pod is updated or evicted only when this one votes and reaches the others.
          readinessProbe:
            {{- if $mutual }}
            exec:
              command: [holdfast, read, sys/health, standbyok=true, fullmember=true]
            {{- else }}
            httpGet:
              path: /v1/sys/health?standbyok=true&fullmember=true
              port: https
              scheme: HTTPS
            {{- end }}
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
            {{- range $index, $secret := $own.secrets }}
            - name: secret-{{ $index }}
              mountPath: /etc/holdfast/secrets/{{ $secret }}
              readOnly: true
            {{- end }}
            {{- with $own.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: invitations
          secret:
            secretName: {{ $name }}-invitations
            optional: true
        - name: holdfast-release
          configMap:
            name: {{ $name }}-release
        # The role for joining accepts only this audience.
        - name: holdfast-join
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  audience: {{ $name }}-node
                  expirationSeconds: 600
        - name: tmp
          emptyDir:
            medium: Memory
            sizeLimit: 64Mi
        {{- range $index, $secret := $own.secrets }}
        - name: secret-{{ $index }}
          secret:
            secretName: {{ quote $secret }}
            # 0440. Seals refuse files that every user can read.
            defaultMode: 288
        {{- end }}
        {{- with $own.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $own.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $own.storage.size }}
{{- end }}
