# An example that scrapes every member of a cluster, including the witness, and loads the alert rules.
# Merge it into your own configuration. Each member needs `[http] listen` in its pgfo.toml.

rule_files:
  - alerts.yml

scrape_configs:
  # The alert PgfoScrapeFails relies on this name. Several clusters can share the job.
  - job_name: pgfo
    scrape_interval: 15s
    # pgfo sets the labels `scope` and `name`, so do not use them as target labels.
    static_configs:
      - targets: ["10.0.0.1:8008", "10.0.0.2:8008", "10.0.0.3:8008"]
    # With TLS and authentication:
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/pgfo-ca.crt
    # basic_auth:
    #   username: monitor
    #   password_file: /etc/prometheus/pgfo.password
