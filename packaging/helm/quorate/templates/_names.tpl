{{/* At most 52 characters: Kubernetes adds 11 to make a label of a StatefulSet's name. */}}
{{- define "quorate.name" -}}
{{- $name := ternary .Release.Name (printf "%s-quorate" .Release.Name) (contains "quorate" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* The name of all ready pods, for clients. */}}
{{- define "quorate.serviceHost" -}}
{{ include "quorate.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The name of all pods, ready or not. Each pod's own name is below it. */}}
{{- define "quorate.headlessHost" -}}
{{ include "quorate.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* Every form in which a client in the cluster can write those names. A node refuses HTTP requests for other hosts. */}}
{{- define "quorate.httpHosts" -}}
{{- $name := include "quorate.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $hosts := list -}}
{{- range $host := list $name (printf "%s-headless" $name) (printf "$(POD_NAME).%s-headless" $name) -}}
{{- range list "" (printf ".%s" $namespace) (printf ".%s.svc" $namespace) (printf ".%s.svc.%s" $namespace $.Values.clusterDomain) -}}
{{- $hosts = append $hosts (print $host .) -}}
{{- end -}}
{{- end -}}
{{- append $hosts (get (.Values.settings | default dict) "http-host") | compact | join "," -}}
{{- end -}}

{{- define "quorate.secretName" -}}
{{ .Values.existingSecret | default (include "quorate.name" .) }}
{{- end -}}

{{/* Without a version: selectors and the labels of claims can never change. */}}
{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}
