{{/*
Fails if this upgrade would stop a pod that the majority needs. Takes the chart's context and the checksum of the new pods.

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

{{- $ready := 0 -}}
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
    {{- $ready = add1 $ready -}}
    {{- $ignored = $down -}}
  {{- end -}}
{{- end -}}

{{- /* Members that are removed no longer count. Without a majority there is none to lose, and new values may be the way out. */ -}}
{{- $count = min $count $chart.Values.replicas -}}
{{- $majority := add (div $count 2) 1 -}}
{{- /* Any two pods may be the majority of a shard. Other numbers than 3 and 5 are for shards. */ -}}
{{- $hasShards := or (gt (get ($chart.Values.settings | default dict) "shards" | int) 0) (not (has (int $count) (list 3 5))) -}}
{{- $mayLack := ternary 1 (sub $count $majority) $hasShards -}}
{{- if and $replaces (ge $ready $majority) (gt (add1 (len $ignored)) $mayLack) -}}
{{- fail (printf "the upgrade would stop another pod while %s is not ready, and the rest would be no majority. Wait until it is ready. If it needs the new values to start, upgrade with updateStrategy=OnDelete (with Helm 4 also --server-side=false), delete that pod, and then set updateStrategy=RollingUpdate again" (join " and " $ignored)) -}}
{{- end -}}

{{- end -}}
{{- end -}}
{{- end -}}
