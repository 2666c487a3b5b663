name: ci

on:
  push:
    branches: [main] # other branches run once, as pull requests
  pull_request:
  # These two run the full tier.
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

# The event is in the group, so that a push does not cancel a full run.
concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

permissions:
  contents: read

jobs:
  readme:
    strategy:
      fail-fast: false
      matrix:
        go: ["1.26", stable]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: ${{ matrix.go }}
          check-latest: true # the newest patch; go.mod names the oldest
      - run: go test -short -tags synctests work

  run:
    strategy:
      fail-fast: false
      matrix:
        job: [static, consumer, adapters, checker, cli]
        tier:
          - ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 'full' || 'gate' }}
        kafka: [default, 3.9.2]
        exclude:
          - { tier: gate, kafka: 3.9.2 }
          - { job: static, kafka: 3.9.2 } # it starts no broker
    runs-on: ubuntu-latest
    timeout-minutes: ${{ matrix.tier == 'full' && 180 || 90 }}
    env:
      KAFKA_VERSION: ${{ matrix.kafka != 'default' && matrix.kafka || '' }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # .ci/apidiff needs the last release
      - uses: actions/setup-go@v7
        with:
          go-version: "1.26"
          check-latest: true
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: "17"
      - uses: actions/cache@v6
        with:
          path: |
            ~/.m2/repository
            ~/.cache/readcommitted-kafka
          # A saved cache never changes, so runs that download other jars need other keys.
          key: kafka-${{ matrix.kafka }}-${{ matrix.job }}-${{ matrix.tier }}-${{ hashFiles('internal/localkafka/*.go', 'internal/localkafka/pom.xml.tmpl') }}
      - run: sudo apt-get update -q # .ci/run downloads Prometheus
      - run: sudo apt-get install -qy --no-install-recommends pgbouncer pgpool2 # .ci/run installs packages only as root
      - if: matrix.tier == 'full' && matrix.job == 'static'
        run: sudo apt-get install -qy --no-install-recommends qemu-user
      - run: .ci/run --job ${{ matrix.job }} ${{ matrix.tier == 'full' && '--full' || '' }}

  # Not in .ci/run: it needs vuln.go.dev, and its verdict changes without a commit.
  govulncheck:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.26"
          check-latest: true
      - run: go install golang.org/x/vuln/cmd/govulncheck@v1.11.0
      - name: Check each module
        run: |
          status=0
          for file in $(git ls-files '*go.mod' ':!*/testdata/*'); do
            echo "== $file"
            govulncheck -C "$(dirname "$file")" ./... || status=1
          done
          exit $status
