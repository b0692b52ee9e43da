{{- if not (regexMatch "^[a-z][-a-z0-9]{0,39}$" .Release.Name) }}
{{- fail "The release's name must begin with a letter, and consist of at most 40 lowercase letters, digits and hyphens." }}
{{- end -}}
# The list is not part of the pod template, so scaling restarts no database pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-members
  {{- include "pgfo.metadata" . | nindent 2 }}
data:
  members: {{ include "pgfo.members" . | quote }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-init
  {{- include "pgfo.metadata" . | nindent 2 }}
data: {{ toJson .Values.postgres.initScripts }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name | quote }}
  {{- include "pgfo.metadata" . | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ .Release.Name | quote }}
  # No pod becomes ready without the others, so they have to start together.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      {{- include "pgfo.database" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "pgfo.database" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "pgfo.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- $term := dict "topologyKey" .Values.topologyKey "labelSelector" (dict "matchLabels" (include "pgfo.database" . | fromYaml)) }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
          {{- end }}
      containers:
        - name: postgres
          {{- include "pgfo.container" . | nindent 10 }}
          args:
            - postgres
            {{- range $name, $value := .Values.postgres.parameters }}
            {{- /* JSON prints a large number without an exponent. Kubernetes reads $$ as one dollar sign. */}}
            - -c
            - {{ printf "%s=%s" $name (kindIs "string" $value | ternary $value (toJson $value)) | replace "$" "$$" | quote }}
            {{- end }}
          env:
            {{- include "pgfo.identity" . | nindent 12 }}
            - name: PGFO_MEMBERS
              valueFrom:
                configMapKeyRef: {name: {{ .Release.Name }}-members, key: members}
            - name: PGFO_REPLICATION
              value: {{ .Values.replication }}
            - name: PGFO_TIMING
              value: {{ .Values.timing }}
            - name: PGFO_STOP_TIMEOUT
              value: {{ sub .Values.terminationGracePeriodSeconds 5 }}s
            - name: POSTGRES_USER
              value: {{ .Values.postgres.user | quote }}
            - name: POSTGRES_PASSWORD_FILE
              value: /run/secrets/pgfo/password
            - name: POSTGRES_DB
              value: {{ .Values.postgres.database | quote }}
            - name: POSTGRES_INITDB_ARGS
              value: {{ .Values.postgres.initdbArgs | quote }}
          ports:
            - {name: postgres, containerPort: 5432}
            - {name: daemon, containerPort: 7654}
            - {name: supervisor, containerPort: 7655}
            - {name: http, containerPort: 8008}
          # The supervisor also listens during a long copy or recovery.
          livenessProbe:
            tcpSocket: {port: supervisor}
            timeoutSeconds: 5
            failureThreshold: 6
          # A pod is ready only if the cluster could lose any one member. Rolling updates and evictions wait for that.
          readinessProbe:
            httpGet: {path: /redundancy, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/postgresql}
            - {name: shm, mountPath: /dev/shm}
            - {name: secret, mountPath: /run/secrets/pgfo, readOnly: true}
            - {name: init, mountPath: /docker-entrypoint-initdb.d, readOnly: true}
      volumes:
        {{- include "pgfo.secretVolume" . | nindent 8 }}
        - name: shm
          emptyDir: {medium: Memory}
        - name: init
          configMap: {name: {{ .Release.Name }}-init}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name | quote }}
  {{- include "pgfo.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "pgfo.database" . | nindent 6 }}
{{- range $i := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ $i }}
  {{- include "pgfo.metadata" $ | nindent 2 }}
spec:
  # The members have to reach each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-{{ $i }}
  ports:
    - {name: postgres, port: 5432}
    - {name: daemon, port: 7654}
    - {name: supervisor, port: 7655}
    - {name: http, port: 8008}
{{- end }}
