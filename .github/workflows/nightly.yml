# The seeds follow from the number of the run, so each run covers new seeds, and a repeated run plays the same ones.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long-tests:
    uses: ./.github/workflows/debian.yml
    with:
      command: PGFO_TEST_SEED=${{ github.run_number }} make setup test-long
      # A failed test keeps the logs of its hosts there.
      artifact: tmp

  rolling-upgrade:
    uses: ./.github/workflows/debian.yml
    with:
      command: make setup upgrade-test

  campaign:
    uses: ./.github/workflows/debian.yml
    with:
      # The first seeds of two runs are ten million apart, which is more than an hour covers.
      command: make campaign FROM=${{ github.run_number }}0000000 FOR=1h
