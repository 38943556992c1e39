{{- if not .Values.existingSecret -}}
{{- $name := include "quorate.name" . -}}
{{- if not (include "quorate.isOnline" .) -}}
{{- fail "without access to the cluster, as with `helm template` or Argo CD, every run would replace the credentials. Create a Secret with the keys password and cluster-secret, and set existingSecret. For a new cluster, also set newCluster=true" -}}
{{- end -}}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name -}}
{{- if and (not $old) (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
{{- fail (printf "the Secret %s is missing, and pods with a new one could not talk to those that run. Create it again with the keys password and cluster-secret, which each pod has in /etc/quorate/secrets, or set existingSecret" $name) -}}
{{- end -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive `helm uninstall`, so their password does, too.
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- range $key := list "password" "cluster-secret" }}
  {{ $key }}: {{ dig "data" $key (randAlphaNum 32 | b64enc) $old | quote }}
  {{- end }}
{{- end }}
