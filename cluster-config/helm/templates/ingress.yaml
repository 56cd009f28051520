{{- $name := .Values.name }}
{{- $own := .Values.server.ingress | default dict }}
{{- if and .Values.server.enabled $own.host }}
---
# Key holders must also reach nodes that are sealed, uninitialized or without a quorum.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-key-holders
  namespace: {{ quote .Release.Namespace }}
  annotations: {{ $own.serviceAnnotations | default dict | toJson }}
spec:
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ $name }}
  ports:
    - name: https
      port: 8200
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  annotations: {{ $own.annotations | default dict | toJson }}
spec:
  {{- with $own.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: [{{ quote $own.host }}]
      secretName: {{ required "server.ingress.host needs server.ingress.tlsSecret" $own.tlsSecret | quote }}
  rules:
    - host: {{ quote $own.host }}
      http:
        # The longest prefix wins.
        paths:
          {{- $ready := list "/" "/v1/sys/ceremonies/holders" "/v1/sys/ceremonies/transcripts" }}
          {{- $any := list "/ui/key-holders" "/ui/assets" "/v1/sys/ceremonies" "/v1/sys/share-set" "/v1/sys/seal-status" "/v1/sys/unseal" "/v1/sys/recover" }}
          {{- range concat $ready $any }}
          - path: {{ . }}
            pathType: Prefix
            backend:
              service:
                name: {{ $name }}{{ if has . $any }}-key-holders{{ end }}
                port:
                  name: https
          {{- end }}
{{- end }}
