{{- /*
What differs between the pods: each reads the file with its name.

Only the first three pods may bootstrap a cluster, whatever `replicas` is. They need all three, so the permit of the first pod decides (job.yaml).

The files of all 32 pods are always there, so that scaling restarts no pod.
*/ -}}
{{- $mayBootstrap := include "quorate.mayBootstrap" . -}}
{{- $name := include "quorate.name" . -}}
{{- $peers := printf "%s:7400" (include "quorate.headlessHost" .) -}}
{{- $memberNames := .Values.memberNames | default dict -}}
{{- $pods := list -}}
{{- $ids := list -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
data:
  {{- range $ordinal := until 32 }}
  {{- $pod := printf "%s-%d" $name $ordinal }}
  {{- $id := get $memberNames $pod | default $pod }}
  {{- if has $id $ids }}
  {{- fail (printf "memberNames: two pods would be the member %s" $id) }}
  {{- end }}
  {{- $pods = append $pods $pod }}
  {{- $ids = append $ids $id }}
  {{ $pod }}.toml: |
    id = {{ quote $id }}
    {{- if and $mayBootstrap (lt $ordinal 3) }}
    bootstrap-expect = 3
    {{- if eq $ordinal 0 }}
    bootstrap-needs-permit = true
    {{- end }}
    peers = [{{ quote $peers }}]
    {{- else }}
    join = [{{ quote $peers }}]
    {{- end }}
  {{- end }}
{{- range $pod, $_ := $memberNames }}
{{- if not (has $pod $pods) }}
{{- fail (printf "memberNames: %s is none of the pods %s to %s" $pod (first $pods) (last $pods)) }}
{{- end }}
{{- end }}
