name: ci

on:
  push:
  pull_request:
  schedule:
    - cron: "17 3 * * 0" # the full run

permissions:
  contents: read

jobs:
  readme:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: go test -short -tags synctests work

  run:
    strategy:
      fail-fast: false
      matrix:
        job: [static, consumer, adapters, checker, cli]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # .ci/apidiff needs its baseline commit
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: "17"
      - uses: actions/cache@v4
        with:
          path: |
            ~/.m2/repository
            ~/.cache/readcommitted-kafka
          key: kafka-${{ matrix.job }}-${{ hashFiles('internal/localkafka/*.go', 'internal/localkafka/pom.xml.tmpl') }}
      - run: sudo apt-get update -q # .ci/run downloads Prometheus
      - run: .ci/run --job ${{ matrix.job }} ${{ github.event_name == 'schedule' && '--full' || '' }}
