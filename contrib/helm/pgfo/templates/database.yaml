{{- if not (regexMatch "^[a-z][-a-z0-9]{0,39}$" .Release.Name) }}
{{- fail "The release's name must begin with a letter, and consist of at most 40 lowercase letters, digits and hyphens." }}
{{- end }}
{{- $backup := (.Values.backup).claimName | default "" }}
{{- $restore := .Values.restore | default dict }}
{{- $hasOwnSource := and $restore.from $restore.claimName (ne ($restore.claimName | default "") $backup) }}
{{- if and $restore.from (not $hasOwnSource) (not $backup) }}
{{- fail "restore.from needs the claim that has the backup: set backup.claimName or restore.claimName." }}
{{- end }}
{{- $confirm := .Values.confirm | default "any" }}
{{- if and (ne $confirm "any") (eq .Values.replication "asynchronous") }}
{{- fail "confirm=other-location needs quorum commit: set replication to strict or quorum." }}
{{- end }}
{{- $zoneSpread := .Values.zoneSpread | default "preferred" }}
{{- $hasOwnLocation := false }}
{{- range .Values.extraEnv }}
{{- $hasOwnLocation = or $hasOwnLocation (eq .name "PGFO_LOCATION") }}
{{- end }}
{{- $parameters := dict }}
{{- if (.Values.tls).secretName }}
{{- $parameters = dict "ssl" "on" "ssl_cert_file" "/run/secrets/pgfo-tls/tls.crt" "ssl_key_file" "/run/secrets/pgfo-tls/tls.key" }}
{{- end }}
{{- with .Values.postgres.rules }}
{{- $_ := set $parameters "hba_file" "/etc/postgresql/pg_hba.conf" }}
{{- end }}
{{- range $name, $value := .Values.postgres.parameters }}
{{- $_ := set $parameters $name $value }}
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
  # A rolling update would delete a working pod while another member is down, so the updater replaces the pods.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      {{- include "pgfo.database" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "pgfo.database" . | nindent 8 }}
      {{- $annotations := deepCopy (.Values.podAnnotations | default dict) }}
      {{- with .Values.postgres.rules }}
      {{- $_ := set $annotations "pgfo/pg_hba.conf" (printf "%s\n" (join "\n" .)) }}
      {{- end }}
      {{- with $annotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "pgfo.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      {{- with .Values.initContainers }}
      initContainers: {{ toJson . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- $term := dict "topologyKey" .Values.topologyKey "labelSelector" (dict "matchLabels" (include "pgfo.database" . | fromYaml)) }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
          {{- end }}
      {{- if ne $zoneSpread "none" }}
      {{- include "pgfo.zoneSpread" (dict "labels" (include "pgfo.database" .) "isRequired" (eq $zoneSpread "required")) | nindent 6 }}
      {{- end }}
      containers:
        - name: postgres
          {{- include "pgfo.container" . | nindent 10 }}
          args:
            - postgres
            {{- range $name, $value := $parameters }}
            - -c
            - {{ printf "%s=%s" $name (include "pgfo.text" $value) | quote }}
            {{- end }}
          env:
            {{- include "pgfo.identity" . | nindent 12 }}
            - name: PGFO_MEMBERS
              valueFrom:
                configMapKeyRef: {name: {{ .Release.Name }}-members, key: members}
            - name: PGFO_REPLICATION
              value: {{ .Values.replication }}
            {{- if ne $confirm "any" }}
            - {name: PGFO_CONFIRM, value: {{ $confirm }}}
            {{- end }}
            {{- if not $hasOwnLocation }}
            # Without the label, the value is empty, and the member keeps its location.
            - name: PGFO_LOCATION
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            {{- end }}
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
            {{- if $backup }}
            - {name: PGFO_ARCHIVE, value: /backup/wal}
            {{- end }}
            {{- if $restore.from }}
            {{- $source := $hasOwnSource | empty | ternary "/backup" "/restore" }}
            - {name: PGFO_RESTORE_FROM, value: {{ printf "%s/base/%s" $source (include "pgfo.text" $restore.from) | quote }}}
            - {name: PGFO_RESTORE_ARCHIVE, value: {{ $source }}/wal}
            - {name: PGFO_RESTORE_TO, value: {{ $restore.to | default "" | quote }}}
            - {name: PGFO_RESTORE_TIMELINE, value: {{ $restore.timeline | default "" | quote }}}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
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
          # A pod is ready while its member takes part in the cluster. The disruption budget counts those.
          readinessProbe:
            httpGet: {path: /member, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/postgresql}
            - {name: shm, mountPath: /dev/shm}
            - {name: secret, mountPath: /run/secrets/pgfo, readOnly: true}
            - {name: init, mountPath: /docker-entrypoint-initdb.d, readOnly: true}
            {{- if .Values.postgres.rules }}
            - {name: rules, mountPath: /etc/postgresql, readOnly: true}
            {{- end }}
            {{- if (.Values.tls).secretName }}
            - {name: tls, mountPath: /run/secrets/pgfo-tls, readOnly: true}
            {{- end }}
            {{- if $backup }}
            - {name: backup, mountPath: /backup}
            {{- end }}
            {{- if $hasOwnSource }}
            - {name: restore, mountPath: /restore, readOnly: true}
            {{- end }}
            {{- $hasTmp := false }}
            {{- range .Values.extraVolumeMounts }}
            {{- $hasTmp = or $hasTmp (eq (clean .mountPath) "/tmp") }}
            - {{ toJson . }}
            {{- end }}
            {{- if not $hasTmp }}
            - {name: pgfo-tmp, mountPath: /tmp}
            {{- end }}
        {{- range .Values.sidecars }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        - name: secret
          secret: {secretName: {{ include "pgfo.secretName" . | quote }}, defaultMode: 0440}
        - name: shm
          emptyDir: {medium: Memory}
        - name: pgfo-tmp
          emptyDir: {}
        - name: init
          configMap: {name: {{ .Release.Name }}-init}
        {{- if .Values.postgres.rules }}
        # Unlike a ConfigMap, an annotation changes for one pod at a time.
        - name: rules
          downwardAPI:
            items: [{path: pg_hba.conf, fieldRef: {fieldPath: "metadata.annotations['pgfo/pg_hba.conf']"}}]
        {{- end }}
        {{- with (.Values.tls).secretName }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- with $backup }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- if $hasOwnSource }}
        - name: restore
          persistentVolumeClaim: {claimName: {{ quote $restore.claimName }}, readOnly: true}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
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
