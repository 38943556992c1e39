{{- if .Values.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge (dict) (.Values.serviceMonitor.labels | default dict) (include "quorate.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  # One of the two Services, or each pod would be scraped twice.
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
      app.kubernetes.io/component: members
  endpoints:
    - port: quorate
      path: /metrics
      # Basic would need a user name in the Secret.
      authorization:
        type: Bearer
        credentials:
          name: {{ include "quorate.secretName" . | quote }}
          key: password
      {{- with .Values.tls.existingSecret }}
      scheme: https
      tlsConfig:
        # Prometheus calls the pods' IP addresses, which are in no certificate.
        serverName: {{ include "quorate.serviceHost" $ }}
        ca:
          secret:
            name: {{ quote . }}
            key: ca.crt
      {{- end }}
{{- end }}
