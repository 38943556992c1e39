apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: clients
spec:
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - name: quorate
      port: 7400
      targetPort: quorate
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: members
spec:
  clusterIP: None
  # No pod is ready before a majority has found each other by these names.
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - name: quorate
      port: 7400
      targetPort: quorate
