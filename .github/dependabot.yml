version: 2

updates:
  # Dependabot changes one go.mod with "go get", so run .ci/tidy on its branches.
  - package-ecosystem: gomod
    directories:
      - /
      - /bench
      - /bench/matrix
      - /examples
      - /internal/tools/installtest
      - /rckgo/programs
      # "go get" fails in these while the library's version that they require cannot be
      # downloaded. Dependabot then only logs an error, and the weekly govulncheck covers them.
      - /cmd/rcc
      - /rckafkago
      - /rcpostgres
      - /rcprom
    schedule:
      interval: weekly
    ignore:
      - dependency-name: example.com/readcommitted* # our modules, which a release raises together
    groups:
      franz-go: # needs the steps of "Upgrade kgo" in docs/development.md
        patterns: ["github.com/twmb/franz-go*"]
      others:
        patterns: ["*"]
        exclude-patterns: ["github.com/twmb/franz-go*"]

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: weekly
    groups:
      actions:
        patterns: ["*"]
