{{- define "quorate.pods" -}}
{{- $name := include "quorate.name" . -}}
{{- $tls := .Values.tls.existingSecret -}}
{{- $backup := .Values.backup | default dict -}}
{{- if $backup.to -}}
{{- if not (or $backup.existingSecret $backup.roleSource) -}}
{{- fail "backup.to needs backup.existingSecret (a Secret with the key `credentials`) or backup.roleSource (to use an IAM role)" -}}
{{- end -}}
{{- if and $backup.roleSource $backup.profile -}}
{{- fail "backup.profile selects stored credentials: remove it to use backup.roleSource" -}}
{{- end -}}
{{- end -}}
{{- range $label, $_ := include "quorate.selector" . | fromYaml -}}
{{- if hasKey ($.Values.podLabels | default dict) $label -}}
{{- fail (printf "podLabels cannot set %s, because the StatefulSet and the Services select their pods by that label: remove it" $label) -}}
{{- end -}}
{{- end -}}
{{- /* A variable such as QUORATE_BOOTSTRAP would bypass the schema, and could create a second cluster. */ -}}
{{- range .Values.extraEnv -}}
{{- if or (hasPrefix "QUORATE_" .name) (eq .name "POD_NAME") -}}
{{- fail (printf "extraEnv cannot set %s, because the chart manages POD_NAME and all QUORATE_ variables: use `settings` or `backup` instead" .name) -}}
{{- end -}}
{{- end -}}
{{- $hasS3Secret := and $backup.to (or $backup.privateCa (not $backup.roleSource)) -}}
{{- $scheme := ternary "HTTP" "HTTPS" (empty $tls) }}
  template:
    metadata:
      labels:
        {{- include "quorate.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- /* EKS injects a separate token for the account's IAM role. */}}
      automountServiceAccountToken: false
      # The variables for a Service called quorate-something would look like settings.
      enableServiceLinks: false
      {{- include "quorate.podSecurity" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "quorate.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "quorate.selector" . | nindent 20 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          # Many clusters have no zones.
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "quorate.selector" . | nindent 14 }}
      {{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{- with $value }}
      {{ $key }}:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      containers:
        - name: quorate
          image: {{ required "image is required: build it with `make image`, push it to your registry, and pass --set image=REGISTRY/quorate:TAG" .Values.image | quote }}
          command: [quorate, serve]
          args:
            - --config=/etc/quorate/pods/$(POD_NAME).toml
            - --data-dir=/data
            - --listen=0.0.0.0:7400
            # A name, because the IP address changes with each pod. In full, because Sentinel hands it to clients in other namespaces.
            - --advertise=$(POD_NAME).{{ include "quorate.headlessHost" . }}
            - {{ printf "--http-host=%s" (include "quorate.httpHosts" .) | quote }}
            - --replace-lost
            - --cluster-secret-file=/etc/quorate/secrets/cluster-secret
            {{- if $tls }}
            - --tls-cert=/etc/quorate/tls/tls.crt
            - --tls-key=/etc/quorate/tls/tls.key
            {{- end }}
            {{- range $flag, $value := omit (.Values.settings | default dict) "http-host" }}
            {{- /* Without toJson, Helm prints 1000000 as 1e+06. */}}
            - {{ printf "--%s=%s" $flag (ternary $value (toJson $value) (kindIs "string" $value)) | quote }}
            {{- end }}
          env:
            # The Service sends a client to any pod. Unlike a flag, a variable can be overridden by `settings`.
            # An existing cluster keeps its mode, because its clients may depend on replicas.
            - name: QUORATE_INITIAL_ALWAYS_PRIMARY
              value: "true"
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- with .Values.zoneLabel }}
            - name: QUORATE_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: {{ printf "metadata.labels['%s']" . | quote }}
            {{- end }}
            # Variables, so that `kubectl exec POD -- quorate status` needs no flags.
            - name: QUORATE_PASSWORD_FILE
              value: /etc/quorate/secrets/password
            {{- if $tls }}
            - name: QUORATE_TLS_CA
              value: /etc/quorate/tls/ca.crt
            - name: QUORATE_ADDR
              value: $(POD_NAME).{{ include "quorate.headlessHost" . }}
            {{- end }}
            {{- if $backup.keySecret }}
            - name: QUORATE_BACKUP_KEY_FILE
              value: /etc/quorate/backup-key/key
            {{- end }}
            {{- if $backup.to }}
            {{- if not $backup.roleSource }}
            - name: QUORATE_S3_CREDENTIALS_FILE
              value: /etc/quorate/s3/credentials
            {{- end }}
            {{- if $backup.privateCa }}
            - name: QUORATE_S3_CA
              value: /etc/quorate/s3/ca.crt
            {{- end }}
            {{- range $variable, $value := dict "BACKUP_TO" $backup.to "BACKUP_EVERY" $backup.every "BACKUP_KEEP" $backup.keep "BACKUP_KEEP_DAILY" $backup.keepDaily "BACKUP_KEEP_WEEKLY" $backup.keepWeekly "BACKUP_KEEP_BEFORE_LOSS" $backup.keepBeforeLoss "BACKUP_MAX_AGE" $backup.maxAge "ARCHIVE_EVERY" $backup.archiveEvery "S3_ENDPOINT" $backup.endpoint "S3_REGION" $backup.region "S3_URL_STYLE" $backup.urlStyle "S3_PROFILE" $backup.profile "S3_ROLE_SOURCE" $backup.roleSource "S3_SSE" $backup.sse "S3_SSE_KMS_KEY_ID" $backup.sseKmsKeyId }}
            {{- with $value }}
            - name: QUORATE_{{ $variable }}
              value: {{ quote . }}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: quorate
              containerPort: 7400
          # Half an hour, because the memory engine reads all its data at the start.
          startupProbe:
            httpGet: { path: /livez, port: quorate, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          # /livez does not depend on a majority, which no restart would bring back.
          livenessProbe:
            httpGet: { path: /livez, port: quorate, scheme: {{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Three failures outlast an election, which must not take all pods out of the Service.
          readinessProbe:
            httpGet: { path: /readyz, port: quorate, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 3
          lifecycle:
            # The Service sends new connections to a pod for a moment after its deletion.
            preStop:
              sleep:
                seconds: 3
          {{- include "quorate.containerSecurity" . | nindent 10 }}
          # The last lines of the log say why a node has stopped.
          terminationMessagePolicy: FallbackToLogsOnError
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: pods, mountPath: /etc/quorate/pods, readOnly: true }
            - { name: secrets, mountPath: /etc/quorate/secrets, readOnly: true }
            {{- if $tls }}
            - { name: tls, mountPath: /etc/quorate/tls, readOnly: true }
            {{- end }}
            {{- if $backup.keySecret }}
            - { name: backup-key, mountPath: /etc/quorate/backup-key, readOnly: true }
            {{- end }}
            {{- if $hasS3Secret }}
            - { name: s3, mountPath: /etc/quorate/s3, readOnly: true }
            {{- end }}
      # With `items`, a missing key is an event of the pod. Mode 288 is 0440: the node warns of secrets that everybody can read.
      volumes:
        - name: pods
          configMap:
            name: {{ $name }}
        - name: secrets
          secret:
            secretName: {{ include "quorate.secretName" . | quote }}
            defaultMode: 288
            items:
              - { key: password, path: password }
              - { key: cluster-secret, path: cluster-secret }
        {{- if $tls }}
        - name: tls
          secret:
            secretName: {{ quote $tls }}
            defaultMode: 288
            items:
              - { key: tls.crt, path: tls.crt }
              - { key: tls.key, path: tls.key }
              - { key: ca.crt, path: ca.crt }
        {{- end }}
        {{- with $backup.keySecret }}
        - name: backup-key
          secret:
            secretName: {{ quote . }}
            defaultMode: 288
            items:
              - { key: key, path: key }
        {{- end }}
        {{- if $hasS3Secret }}
        - name: s3
          secret:
            secretName: {{ required "backup.privateCa needs backup.existingSecret: a Secret with the key `ca.crt`" $backup.existingSecret | quote }}
            defaultMode: 288
            items:
              {{- if not $backup.roleSource }}
              - { key: credentials, path: credentials }
              {{- end }}
              {{- if $backup.privateCa }}
              - { key: ca.crt, path: ca.crt }
              {{- end }}
        {{- end }}
{{- end -}}

{{- $name := include "quorate.name" . -}}
{{- $checksum := include "quorate.pods" . | sha256sum -}}
{{- include "quorate.keepMajority" (list . $checksum) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    # By it the next upgrade knows whether it would replace the pods.
    checksum/pods: {{ $checksum }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-headless
  # With OrderedReady, the second pod would wait until the first is ready, which waits for a majority.
  podManagementPolicy: Parallel
  updateStrategy:
    {{- if eq (.Values.updateStrategy | default "") "OnDelete" }}
    type: OnDelete
    rollingUpdate: null
    {{- else }}
    type: RollingUpdate
    rollingUpdate: { partition: 0 }
    {{- end }}
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
  {{- include "quorate.pods" . }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
