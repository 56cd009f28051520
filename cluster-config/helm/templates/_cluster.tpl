{{/* How the cluster begins: form, restore or manual. With --reuse-values, `cluster` can be missing. */}}
{{- define "holdfast.start" -}}
{{- $cluster := .Values.cluster | default dict }}
{{- if $cluster.restore }}restore{{ else if $cluster.holders }}form{{ else }}manual{{ end }}
{{- end }}

{{/* Not empty if the nodes fill the ConfigMap with the CA. */}}
{{- define "holdfast.publishesCa" -}}
{{- with .Values }}
{{- if and .server.enabled .ca.configMap (not .ca.certificate) (ne (include "holdfast.start" $) "manual") }}true{{ end }}
{{- end }}
{{- end }}

{{/* The namespaces that need that ConfigMap, as JSON. */}}
{{- define "holdfast.caNamespaces" -}}
{{ list .Release.Namespace (ternary .Values.csi.namespace "" .Values.csi.enabled) | compact | uniq | toJson }}
{{- end }}

{{/* bootstrap.toml. The Secret NAME-state ends the power of the key, so it needs no expiry. */}}
{{- define "holdfast.bootstrapFile" -}}
{{- $name := .Values.name }}
{{- $cluster := .Values.cluster | default dict }}
{{- $forms := eq (include "holdfast.start" .) "form" }}
[bootstrap]
name = {{ $cluster.displayName | default $name | toJson }}
public_key = ""
expires = "2200-01-01T00:00:00Z"
restore = {{ not $forms }}
ca_file = "ca.pem"
{{- if $forms }}
threshold = {{ $cluster.threshold | default (len $cluster.holders | add 2 | mulf 0.5 | floor) | int }}
holders = [{{ range $holder, $key := $cluster.holders }}{{ printf "%s=%s" $holder (trim $key) | toJson }}, {{ end }}]
setup_variables = {{ $cluster.setupVariables | default list | toJson }}
{{- with $cluster.backup | default dict }}{{ if .url }}
[bootstrap.backup]
url = {{ toJson .url }}
endpoint = {{ .endpoint | default "" | toJson }}
region = {{ .region | default "" | toJson }}
{{- end }}{{ end }}
{{- end }}
{{- range until (int .Values.server.replicas) }}
[[bootstrap.node]]
address = "{{ $name }}-{{ . }}.{{ $name }}-nodes.{{ $.Release.Namespace }}.svc"
{{- end }}
[bootstrap.join]
method = "kubernetes"
mount_path = {{ include "holdfast.authMount" . | printf "auth/%s" | toJson }}
config = { role = "{{ $name }}-node", token_path = "/etc/holdfast/join/token" }
{{ end }}

{{- define "holdfast.authMount" -}}
{{ .Values.auth.path | trimAll "/" | trimPrefix "auth/" }}
{{- end }}

{{/* The setup of every new cluster, as YAML. A file of cluster.setup replaces the one with its name. */}}
{{- define "holdfast.defaultSetup" -}}
{{- $name := .Values.name }}
{{- $mount := include "holdfast.authMount" . }}
audit.hcl: |
  audit "file" { options = { file_path = "stdout" } }
secrets.hcl: |
  secrets "secret" { type = "kv-v2" }
kubernetes.hcl: |
  auth {{ toJson $mount }} { type = "kubernetes" }
  path {{ printf "auth/%s/config" $mount | toJson }} { kubernetes_host = "https://kubernetes.default.svc" }
nodes.hcl: |
  path {{ printf "auth/%s/role/%s-node" $mount $name | toJson }} {
    bound_service_account_names      = ["{{ $name }}"]
    bound_service_account_namespaces = ["{{ .Release.Namespace }}"]
    audience                         = "{{ $name }}-node"
    token_policies                   = ["{{ $name }}-node"]
    token_ttl                        = "1h"
  }
{{- /* A glob would also match the hosts of others. */}}
policies/{{ $name }}-node.hcl: |
  {{- range until 31 }}
  path "sys/cluster/invite/{{ $name }}-{{ . }}.{{ $name }}-nodes.{{ $.Release.Namespace }}.svc:8200" { capabilities = ["update", "sudo"] }
  {{- end }}
policies/admin.hcl: |
  path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "subscribe", "sudo"] }
  # The policy `default` has a rule for this path, which would override "*".
  path "sys/leases/lookup" { capabilities = ["update", "list", "sudo"] }
{{- if .Values.cluster.adminServiceAccount }}
admin.hcl: |
  path {{ printf "auth/%s/role/%s-admin" $mount $name | toJson }} {
    bound_service_account_names      = ["{{ $name }}-admin"]
    bound_service_account_namespaces = ["{{ .Release.Namespace }}"]
    audience                         = "{{ $name }}-admin"
    token_policies                   = ["admin"]
    token_ttl                        = "1h"
  }
{{- end }}
{{- with .Values.cluster.backup | default dict }}{{ if .url }}
{{- $kind := splitList "://" .url | first }}
{{- $parts := splitList "://" .url | last | trimSuffix "/" | splitList "/" }}
{{- $fields := dict "continuous" true "interval" "6h" "retain" 28 "path_prefix" (rest $parts | join "/") }}
{{- if eq $kind "s3" }}
{{- $_ := merge $fields (dict "storage_type" "aws-s3" "aws_s3_bucket" (first $parts) "aws_s3_endpoint" .endpoint "aws_s3_region" .region) }}
{{- else if eq $kind "gs" }}
{{- $_ := merge $fields (dict "storage_type" "google-gcs" "google_gcs_bucket" (first $parts) "google_endpoint" .endpoint) }}
{{- else }}
{{- $_ := merge $fields (dict "storage_type" "azure-blob" "azure_account_name" (first $parts) "azure_container_name" (rest $parts | first) "azure_endpoint" .endpoint) }}
{{- $_ := set $fields "path_prefix" (rest $parts | rest | join "/") }}
{{- end }}
backup.hcl: |
  path "sys/storage/raft/snapshot-auto/config/continuous" {
    {{- range $field, $value := $fields }}{{ if $value }}
    {{ $field }} = {{ toJson $value }}
    {{- end }}{{ end }}
  }
{{- end }}{{ end }}
{{- end }}

{{/* Refuses values that would be ignored, or form a cluster that nobody can use. */}}
{{- define "holdfast.checkCluster" -}}
{{- $cluster := .Values.cluster | default dict }}
{{- $backup := $cluster.backup | default dict }}
{{- $start := include "holdfast.start" . }}
{{- if and (ne $start "manual") (not .Values.server.enabled) }}
{{- fail "cluster.holders and cluster.restore need server.enabled" }}
{{- else if eq $start "manual" }}
{{- if or $cluster.setup $cluster.threshold $cluster.adminServiceAccount $cluster.displayName $backup.url }}
{{- fail "the values below `cluster` need cluster.holders: the key holders' public keys, from `holdfast ceremony enroll`" }}
{{- end }}
{{- else if eq $start "form" }}
{{- if gt (int $cluster.threshold) (len $cluster.holders) }}
{{- fail "cluster.threshold is above the number of cluster.holders" }}
{{- else if ne (values $cluster.holders | uniq | len) (len $cluster.holders) }}
{{- fail "cluster.holders has the same key twice" }}
{{- else if not (or $cluster.adminServiceAccount $cluster.setup) }}
{{- fail "nobody could log in: set cluster.adminServiceAccount=true, or add an auth method to cluster.setup" }}
{{- else if eq (empty $backup.url) (empty $backup.skip) }}
{{- fail "set cluster.backup.url, which keeps a lost cluster from coming back empty, or for a trial cluster.backup.skip=true, but not both" }}
{{- else if not .Values.rbac.tokenReview }}
{{- fail "cluster.holders needs rbac.tokenReview, with which pods join" }}
{{- end }}
{{- end }}
{{- end }}

{{/* With another name, the release would delete its nodes and begin with empty ones. */}}
{{- define "holdfast.checkName" -}}
{{- if and .Release.IsUpgrade .Values.server.enabled (not (lookup "apps/v1" "StatefulSet" .Release.Namespace .Values.name)) }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- if and (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name) (eq (first .spec.template.spec.containers).name "holdfast") }}
{{- fail (printf "this release runs a cluster under the name %s, and another name would replace it with an empty one. Set name=%[1]s, or uninstall the release first" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Of the values that apply only to a new cluster, as JSON. They are empty for a cluster that an operator initializes. */}}
{{- define "holdfast.initialChecksums" -}}
{{- $sums := dict "holders" "" "setup" "" }}
{{- with .Values.cluster | default dict }}{{ if .holders }}
{{- $backup := .backup | default dict }}
{{- $_ := set $sums "holders" (list .holders (int .threshold) .displayName | toJson | sha256sum) }}
{{- $_ := set $sums "setup" (list .setup .adminServiceAccount $backup.url $backup.endpoint $backup.region | toJson | sha256sum) }}
{{- end }}{{ end }}
{{- toJson $sums }}
{{- end }}

{{/* The checksums that the chart of 8c66c876 keeps in the Secret NAME-state, as JSON. Its releases and its image need them. */}}
{{- define "holdfast.secretChecksums" -}}
{{- $cluster := .Values.cluster | default dict }}
{{- $holders := list ($cluster.holders | default dict) (int $cluster.threshold) }}
{{- $setup := list ($cluster.setup | default dict) (dig "backup" "url" "" $cluster) (empty $cluster.adminServiceAccount) }}
{{- dict "holders" (toJson $holders | sha256sum) "setup" (toJson $setup | sha256sum) | toJson }}
{{- end }}

{{/* The command that confirms one checksum. Its ConfigMap is immutable from the start, so it admits no other. */}}
{{- define "holdfast.confirmation" -}}
{{- $owner := dict "meta.helm.sh/release-name" .release.Name "meta.helm.sh/release-namespace" .release.Namespace }}
{{- $metadata := dict "name" .object "namespace" .release.Namespace "annotations" $owner "labels" (dict "app.kubernetes.io/managed-by" "Helm") }}
{{- $confirmed := dict "apiVersion" "v1" "kind" "ConfigMap" "metadata" $metadata "immutable" true "data" (dict "checksum" .sum) -}}
echo '{{ toJson $confirmed }}' | kubectl replace --force -f -
{{- end }}

{{/*
An upgrade must not seem to remove a holder or a role. The nodes make these ConfigMaps immutable, so Kubernetes refuses a change
from any tool. The lookups change no output. They let Helm say what to do, and refuse also while a ConfigMap is missing.
*/}}
{{- define "holdfast.initialConfigMaps" -}}
{{- $name := .Values.name }}
{{- $namespace := .Release.Namespace }}
{{- $start := include "holdfast.start" . }}
{{- $secret := lookup "v1" "Secret" $namespace (print $name "-state") }}
{{- $state := $secret.data | default dict }}
{{- $hasFormed := and $state.formed (not (get $state "bootstrap.key")) }}
{{- $hasOlderClaim := and (eq $start "form") (not $secret) (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $name) | dig "metadata" "labels" "app.kubernetes.io/name" "") }}
{{- $ways := dict "holders" "holders, threshold and displayName. A rekey changes the first two"
  "setup" (printf "setup, backup and adminServiceAccount. `holdfast apply` changes them, the last in the role %s-admin" $name) }}
{{- $refusals := list }}
{{- range $part, $sum := include "holdfast.initialChecksums" . | fromJson }}
{{- $object := printf "%s-initial-%s" $name $part }}
{{- $command := include "holdfast.confirmation" (dict "object" $object "sum" $sum "release" $.Release) }}
{{- $advice := printf "Check %s. When the cluster matches these values, confirm that:\n%s" (get $ways $part) $command }}
{{- $applied := lookup "v1" "ConfigMap" $namespace $object }}
{{- $inSecret := get $state (print $part "-checksum") | b64dec }}
{{- $isRefused := and $sum (ne $start "restore") (or $hasFormed (and $hasOlderClaim (not $applied))) }}
{{- if $applied.immutable }}
{{- $isRefused = ne (dig "data" "checksum" "" $applied) $sum }}
{{- else if $inSecret }}
{{- $isRefused = ne $inSecret (get (include "holdfast.secretChecksums" $ | fromJson) $part) }}
{{- end }}
{{- if $isRefused }}{{ $refusals = append $refusals $advice }}{{ end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $object }}
  namespace: {{ quote $namespace }}
  annotations:
    kubernetes.io/description: |-
      The values below `cluster` apply only to a new cluster.
      {{- nindent 6 $advice }}
    {{- if eq (dig "retention" "whenDeleted" "Retain" $.Values.server.storage) "Retain" }}
    # It remains with the claims, on which a later release would run the same cluster.
    helm.sh/resource-policy: keep
    {{- end }}
data:
  checksum: {{ quote $sum }}
{{- end }}
{{- if $refusals }}
{{- $reason := "The values below `cluster` apply only to a new cluster. This release has had one, and these are not the values on record for it." }}
{{- $anew := printf "To discard that cluster instead, uninstall the release, and delete its claims and the ConfigMaps %s-initial-holders and %s-initial-setup." $name $name }}
{{- fail (concat (list $reason) $refusals (list $anew) | join "\n\n") }}
{{- end }}
{{- end }}

{{/* What the nodes read, as JSON. It is not part of their pod template, so a change restarts none. */}}
{{- define "holdfast.releaseValues" -}}
{{- $cluster := .Values.cluster | default dict }}
{{- $start := include "holdfast.start" . }}
{{- $setup := dict }}
{{- if eq $start "form" }}
{{- range $file, $text := mergeOverwrite (include "holdfast.defaultSetup" . | fromYaml) ($cluster.setup | default dict) }}
{{- if $text }}{{ $_ := set $setup $file $text }}{{ end }}
{{- end }}
{{- end }}
{{- $configMaps := list }}
{{- if include "holdfast.publishesCa" . }}
{{- range include "holdfast.caNamespaces" . | fromJsonArray }}
{{- $configMaps = append $configMaps (list . $.Values.ca.configMap) }}
{{- end }}
{{- end }}
{{- $inSecret := include "holdfast.secretChecksums" . | fromJson }}
{{- dict "start" $start "bootstrap" (include "holdfast.bootstrapFile" .) "setup" $setup "replicas" (int .Values.server.replicas)
  "checksums" (include "holdfast.initialChecksums" . | fromJson) "holdersChecksum" $inSecret.holders "setupChecksum" $inSecret.setup
  "apiCa" .Values.ca.certificate "caConfigMaps" $configMaps | toPrettyJson }}
{{- end }}
