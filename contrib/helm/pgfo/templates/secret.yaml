{{- if not .Values.existingSecret }}
{{- $existing := (lookup "v1" "Secret" .Release.Namespace .Release.Name).data | default dict -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name | quote }}
  {{- include "pgfo.metadata" . | nindent 2 }}
  annotations:
    # The volumes outlive the release, and a new installation needs the same Secret to use them.
    helm.sh/resource-policy: keep
data:
  secret: {{ $existing.secret | default (randAlphaNum 43 | b64enc) | quote }}
  password: {{ $existing.password | default (randAlphaNum 24 | b64enc) | quote }}
{{- end }}
