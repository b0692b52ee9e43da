{{- if .Values.metrics.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ merge (include "pgfo.selector" . | fromYaml) .Values.metrics.labels | toJson }}
spec:
  selector:
    matchLabels:
      {{- include "pgfo.database" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      interval: 15s
      # The alert PgfoScrapeFails relies on the job's name, and on an instance that stays the same when a pod is replaced.
      relabelings:
        - {action: replace, targetLabel: job, replacement: pgfo}
        - {action: replace, targetLabel: instance, sourceLabels: [namespace, pod], separator: /}
{{- end }}
{{- if .Values.metrics.prometheusRule }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ merge (include "pgfo.selector" . | fromYaml) .Values.metrics.labels | toJson }}
spec:
  {{- .Files.Get "alerts.yml" | required "alerts.yml is missing. It is a link to contrib/prometheus/alerts.yml." | nindent 2 }}
{{- end }}
