---
namespace: pgfo
name: cluster
version: 0.7.0
readme: README.md
authors:
  - The pgfo maintainers
description: Builds and maintains a PostgreSQL cluster with automatic failover by pgfo.
license:
  - MIT
  - Apache-2.0
tags:
  - database
  - postgresql
build_ignore:
  - tests
