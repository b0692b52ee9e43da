# Enables every optional part of the chart, for scripts/lint-containers.
replicas: 5
image: {pullSecrets: [registry]}
clusterName: orders
existingSecret: orders
postgres:
  parameters: {shared_buffers: 1GB, max_connections: 200, jit: false, random_page_cost: 1.1, search_path: '"$user", public'}
  initScripts: {schema.sql: "CREATE TABLE t ();\nCREATE TABLE u ();\n"}
storage: {className: fast}
antiAffinity: preferred
podAnnotations: {prometheus.io/scrape: "true"}
nodeSelector: {disk: ssd}
tolerations: [{key: database, operator: Exists}]
podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}
proxy: {serviceType: LoadBalancer}
metrics: {podMonitor: true, prometheusRule: true, labels: {release: prometheus}}
