version: 2

updates:
  # Dependabot tidies all members of a workspace, which needs the library's version that they require.
  # So its Go updates start with the first release. Run .ci/tidy on its branches.
  - package-ecosystem: gomod
    directories:
      - /
      - /bench
      - /bench/matrix
      - /cmd/rcc
      - /examples
      - /internal/tools/installtest
      - /rckafkago
      - /rckgo/programs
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
