{{- /*
What differs between the pods: each reads the file with its name.

Only the first three pods may bootstrap a cluster, whatever `replicas` is. A second cluster then needs all three of their volumes to be lost,
which is a majority. If every pod could bootstrap, two new pods and one that has lost its volume would be enough.
Of more than five pods, those three are no majority, so then none may bootstrap.

The files of all 32 pods are always there, so that scaling restarts no pod.
*/ -}}
{{- $until := include "quorate.bootstrapUntil" . -}}
{{- if and $until (gt (int .Values.replicas) 5) -}}
{{- fail "a new cluster has at most 5 replicas, or three lost volumes could start a second cluster. Install 3, and when they are ready, upgrade with more replicas and without bootstrapUntil" -}}
{{- end -}}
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
  annotations:
    bootstrap-until: {{ quote $until }}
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
    {{- if and $until (lt $ordinal 3) }}
    bootstrap-expect = 3
    bootstrap-until = {{ quote $until }}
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
