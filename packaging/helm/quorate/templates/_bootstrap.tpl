{{/*
"true" if Helm can look at the cluster. With `helm template` or Argo CD, every lookup is empty.
A list is never empty otherwise, and Helm itself needs the permission to list Secrets.
*/}}
{{- define "quorate.isOnline" -}}
{{- if lookup "v1" "Secret" .Release.Namespace "" }}true{{ end -}}
{{- end -}}

{{/* "true" if the volume of any pod exists. That volume may hold a cluster, such as a recovered one. */}}
{{- define "quorate.hasVolumes" -}}
{{- $found := false -}}
{{- range until 32 -}}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" (include "quorate.name" $) .) }}{{ $found = true }}{{ end -}}
{{- end -}}
{{- if $found }}true{{ end -}}
{{- end -}}

{{/*
"true" if the first three pods get the settings for bootstrapping. These are safe to keep, because the first pod also needs a permit on its volume.
A release that was installed without them never gets them, because older images reject `bootstrap-needs-permit`.
*/}}
{{- define "quorate.mayBootstrap" -}}
{{- $name := include "quorate.name" . -}}
{{- if not .Values.bootstrap -}}
{{- else if not (include "quorate.isOnline" .) -}}
{{- if .Values.newCluster }}true{{ end -}}
{{- else if not (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
true
{{- else if contains "bootstrap-needs-permit" (toJson (lookup "v1" "ConfigMap" .Release.Namespace $name)) -}}
true
{{- end -}}
{{- end -}}

{{/*
"true" if this revision has the Job that writes the permit: the first installation, or an upgrade while that Job could not start yet,
for example because of a wrong image.
*/}}
{{- define "quorate.grantsPermit" -}}
{{- $name := include "quorate.name" . -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- if not (include "quorate.mayBootstrap" .) -}}
{{- else if not $running -}}
{{- if and (or .Release.IsInstall .Values.newCluster) (not (include "quorate.hasVolumes" .)) }}true{{ end -}}
{{- else if not (dig "status" "readyReplicas" 0 $running) -}}
{{- range dig "items" list (lookup "v1" "Pod" .Release.Namespace "") -}}
{{- $isOfJob := hasPrefix (printf "%s-init-" $name) (dig "metadata" "labels" "batch.kubernetes.io/job-name" "" .) -}}
{{- if and $isOfJob (eq .status.phase "Pending") }}true{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
