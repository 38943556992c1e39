{{/*
Fails if this upgrade would stop a second pod while one is down. Takes the chart's context and the checksum of the new pods.

The StatefulSet's controller replaces pods from the highest number down. It waits for those above the one that it deletes,
but not for those below, and it never asks the disruption budget.
*/}}
{{- define "quorate.keepMajority" -}}
{{- $chart := first . -}}
{{- $name := include "quorate.name" $chart -}}
{{- $old := lookup "apps/v1" "StatefulSet" $chart.Release.Namespace $name -}}
{{- if and $chart.Release.IsUpgrade (not $old) -}}
{{- range dig "items" list (lookup "apps/v1" "StatefulSet" $chart.Release.Namespace "") -}}
  {{- $labels := .spec.selector.matchLabels | default dict -}}
  {{- if and (eq (get $labels "app.kubernetes.io/name") "quorate") (eq (get $labels "app.kubernetes.io/instance") $chart.Release.Name) -}}
    {{- fail (printf "the name can't change: pods called %s would have new, empty volumes. Set fullnameOverride=%s" $name .metadata.name) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
{{- if $old -}}
{{- $count := int $old.spec.replicas -}}
{{- $isNew := or (ne (dig "metadata" "annotations" "checksum/pods" "" $old) (last .)) (eq $old.spec.updateStrategy.type "OnDelete") -}}
{{- $replaces := and $isNew (ne ($chart.Values.updateStrategy | default "") "OnDelete") -}}
{{- if or $replaces (lt (int $chart.Values.replicas) $count) -}}

{{- $down := list -}}
{{- $ignored := list -}}
{{- range $ordinal := until $count -}}
  {{- $podName := printf "%s-%d" $name $ordinal -}}
  {{- $pod := lookup "v1" "Pod" $chart.Release.Namespace $podName -}}
  {{- $isReady := false -}}
  {{- range dig "status" "conditions" list $pod -}}
    {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}{{ $isReady = true }}{{ end -}}
  {{- end -}}
  {{- if not $isReady -}}
    {{- $down = append $down $podName -}}
  {{- else if ge $ordinal (int $chart.Values.replicas) -}}
    {{- fail (printf "%s is still a member, and would count for the majority when its pod is gone. Run `quorate member remove` for it first, and wait until the pod is no longer ready" $podName) -}}
  {{- else -}}
    {{- $ignored = $down -}}
  {{- end -}}
{{- end -}}

{{- /*
The chart can't know which pods vote: with a member policy or shards, any two may form a majority.
If no pod is ready, $ignored is empty: there is no majority to lose, and the new values may be the fix.
*/ -}}
{{- if and $replaces $ignored -}}
{{- fail (printf "the upgrade would stop another pod while %s is not ready, which could leave the voters without a majority. Wait until it is ready. If it needs the new values to start, upgrade with updateStrategy=OnDelete (with Helm 4 also --server-side=false), delete that pod, and then set updateStrategy=RollingUpdate again" (join " and " $ignored)) -}}
{{- end -}}

{{- end -}}
{{- end -}}
{{- end -}}
