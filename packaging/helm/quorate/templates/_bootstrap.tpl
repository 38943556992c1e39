{{/*
"true" if Helm can look at the cluster. With `helm template` or Argo CD, every lookup is empty.
A list is never empty otherwise, and Helm itself needs the permission to list Secrets.
*/}}
{{- define "quorate.isOnline" -}}
{{- if lookup "v1" "Secret" .Release.Namespace "" }}true{{ end -}}
{{- end -}}

{{/* "true" if a volume of the first three pods exists, and may therefore have belonged to a cluster. */}}
{{- define "quorate.hasVolumes" -}}
{{- $found := false -}}
{{- range until 3 -}}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" (include "quorate.name" $) .) }}{{ $found = true }}{{ end -}}
{{- end -}}
{{- if $found }}true{{ end -}}
{{- end -}}

{{/*
The time until which pods with empty volumes may create a cluster. Empty if they may only join one.

A pod can record nothing outside its volume, so the permission must end by itself: an hour after the first installation.
An upgrade never extends that time, and ends it if a pod is ready.
*/}}
{{- define "quorate.bootstrapUntil" -}}
{{- $name := include "quorate.name" . -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- if or (not .Values.bootstrap) (dig "status" "readyReplicas" 0 $running) -}}
{{- else if .Values.bootstrapUntil -}}
{{- .Values.bootstrapUntil -}}
{{- else if $running -}}
{{- dig "metadata" "annotations" "bootstrap-until" "" (lookup "v1" "ConfigMap" .Release.Namespace $name) -}}
{{- else if and (include "quorate.isOnline" .) (not (include "quorate.hasVolumes" .)) -}}
{{- dateInZone "2006-01-02T15:04:05Z" (dateModify "1h" now) "UTC" -}}
{{- end -}}
{{- end -}}
