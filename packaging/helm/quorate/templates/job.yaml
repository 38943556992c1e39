{{- /*
Writes the permit to create a cluster into the first pod's volume, at most once. The permit is lost with that volume.

This is no hook: `helm install --wait` would wait for the pods before a post-install hook, and Argo CD runs hooks at every sync.
The Job has no TTL, because Argo CD would create a deleted Job again.
*/ -}}
{{- if include "quorate.grantsPermit" . -}}
{{- $name := include "quorate.name" . -}}
{{- $isOnline := include "quorate.isOnline" . -}}
{{- /* A Job is immutable, so an upgrade needs a new name. Offline, the name is fixed, so that no later rendering runs the Job again. */ -}}
{{- $job := printf "%s-init-%s" $name (ternary "once" (randAlphaNum 5 | lower) (empty $isOnline)) -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $job }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        # Another name, so that the Services and the disruption budget do not select this pod.
        app.kubernetes.io/name: quorate-init
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "quorate.podSecurity" . | nindent 6 }}
      affinity:
        # Only pods on the same Kubernetes node can share a ReadWriteOnce volume.
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  statefulset.kubernetes.io/pod-name: {{ $name }}-0
      {{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
      {{- with $value }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      containers:
        - name: permit
          image: {{ quote .Values.image }}
          command: [sh, -c, '[ -n "$ROLLED_BACK" ] || { touch /data/bootstrap-permit && sync /data; }']
          env:
            - name: ROLLED_BACK
              valueFrom:
                configMapKeyRef: { name: {{ $job }}, key: rolled-back, optional: true }
          {{- include "quorate.containerSecurity" . | nindent 10 }}
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { cpu: 100m, memory: 32Mi }
          volumeMounts:
            - { name: data, mountPath: /data }
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: data-{{ $name }}-0
{{- if $isOnline }}
---
# A rollback to this revision creates the Job again, and this hook then disables it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $job }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-rollback
data:
  rolled-back: "true"
{{- end }}
{{- end }}
