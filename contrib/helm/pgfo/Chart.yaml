apiVersion: v2
name: pgfo
description: PostgreSQL with automatic failover, without an operator or access to the Kubernetes API.
type: application
version: 0.1.0
kubeVersion: ">=1.27.0-0"
