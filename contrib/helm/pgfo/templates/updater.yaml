{{- if include "pgfo.hasUpdater" . }}
{{- $name := printf "%s-updater" .Release.Name }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = append $pods (printf "%s-%d" $.Release.Name .) }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- include "pgfo.metadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  {{- include "pgfo.metadata" . | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote .Release.Name }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [get, delete]}
  - {apiGroups: [""], resources: [pods/eviction], resourceNames: {{ toJson $pods }}, verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  {{- include "pgfo.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- include "pgfo.metadata" . | nindent 2 }}
spec:
  replicas: 1
  # The pod is ready only when the update has ended, however long that takes. This value switches the deadline off.
  progressDeadlineSeconds: 2147483647
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "pgfo.selector" . | nindent 6 }}
      app.kubernetes.io/component: updater
  template:
    metadata:
      labels:
        {{- include "pgfo.selector" . | nindent 8 }}
        app.kubernetes.io/component: updater
      # Each change of the database pods replaces this pod, so that `helm --wait` and Argo CD wait for the end of the update.
      annotations:
        pgfo/database: {{ include (print .Template.BasePath "/database.yaml") . | sha256sum }}
    spec:
      {{- include "pgfo.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      containers:
        - name: updater
          {{- include "pgfo.container" . | nindent 10 }}
          command: [pgfo, supervise, --update-pods, {{ quote .Release.Name }}]
          env:
            - name: PGFO_MEMBERS
              value: {{ include "pgfo.members" . | quote }}
          readinessProbe:
            exec: {command: [test, -e, /dev/shm/complete]}
            periodSeconds: 3
            timeoutSeconds: 5
            failureThreshold: 1
          resources: {{ toJson .Values.proxy.resources }}
{{- end }}
