# Removes members from the cluster before their pods are deleted. If that fails, Helm changes nothing and prints this Job's log.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-remove-members
  {{- include "pgfo.metadata" . | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # The Job must not remove a member after Helm has given up, which it does after five minutes by default.
  activeDeadlineSeconds: 280
  template:
    metadata:
      labels:
        {{- include "pgfo.selector" . | nindent 8 }}
        app.kubernetes.io/component: remove-members
    spec:
      {{- include "pgfo.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: remove-members
          {{- include "pgfo.container" . | nindent 10 }}
          # A change that removes no member must also work while the cluster is down, because it may be the repair. Argo CD also runs this
          # Job before the first installation, when no other object exists.
          command:
            - sh
            - -c
            - |
              case "$PGFO_MEMBERS," in "${CURRENT_MEMBERS:-$PGFO_MEMBERS},"*) ;; *) exec pgfo supervise --prune ;; esac
          env:
            {{- include "pgfo.identity" . | nindent 12 }}
            - name: PGFO_MEMBERS
              value: {{ include "pgfo.members" . | quote }}
            - name: CURRENT_MEMBERS
              valueFrom:
                configMapKeyRef: {name: {{ .Release.Name }}-members, key: members, optional: true}
          resources: {{ toJson .Values.proxy.resources }}
          volumeMounts:
            - {name: secret, mountPath: /run/secrets/pgfo, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: {{ include "pgfo.secretName" . | quote }}, defaultMode: 0440, optional: true}
