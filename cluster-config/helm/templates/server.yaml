{{- $name := .Values.name }}
{{- $namespace := quote .Release.Namespace }}
{{- $own := .Values.server }}
{{- $pod := dict "name" $name "own" $own "root" . "annotations" dict }}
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
{{- $nodes := list }}
{{- range until (int $own.replicas) }}
{{- $nodes = append $nodes (printf "%s-%d.%s" $name . $domain) }}
{{- end }}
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
    {{- if eq ($own.updateStrategy | default "OnDelete") "OnDelete" }}
    # A rolling update would delete a healthy pod even while another one is down.
    type: OnDelete
    rollingUpdate: null
    {{- else }}
    type: RollingUpdate
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  template:
    metadata:
      {{- include "holdfast.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "holdfast.podSettings" $pod | nindent 6 }}
      terminationGracePeriodSeconds: {{ add 60 (dig "drainSeconds" 5 $own) }}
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
          # The first node creates the cluster. The others wait for an invitation in the Secret `{{ $name }}-invitations`.
          args:
            - server
            - --data-dir=/var/lib/holdfast/node
            - --address=$(POD_NAME).{{ $domain }}
            - --join={{ join "," $nodes }}
            - --token-file=/etc/holdfast/invitations/$(POD_NAME)
          env:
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
          {{- $variables := dict }}
          {{- range $own.env }}
          {{- $_ := set $variables .name (lower (toString .value)) }}
          {{- end }}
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
            periodSeconds: 5
            failureThreshold: 17280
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
          readinessProbe:
            {{- if $mutual }}
            exec:
              command: [holdfast, status]
            {{- else }}
            httpGet:
              path: /v1/sys/health?standbyok=true
              port: https
              scheme: HTTPS
            {{- end }}
            periodSeconds: 3
            timeoutSeconds: 3
          volumeMounts:
            - name: data
              mountPath: /var/lib/holdfast
            - name: invitations
              mountPath: /etc/holdfast/invitations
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
