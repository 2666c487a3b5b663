name: newest

# A dependency's release changes the result without a commit, so this blocks no merge.
on:
  schedule:
    - cron: "43 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  newest:
    strategy:
      fail-fast: false
      matrix:
        check: [service, tests]
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: stable # a new dependency may need it
          check-latest: true
      - run: .ci/newest ${{ matrix.check }}
