version: "2"

linters:
  default: none
  enable: # alphabetical
    - depguard
    - errcheck
    - errname
    - errorlint
    - exhaustive
    - govet
    - ineffassign
    - nolintlint
    - revive
    - staticcheck
    - unconvert
    - unparam
    - unused
    - usetesting
  settings:
    depguard:
      rules: # each guards a promise; see docs/architecture.md#import-rules
        # Any client can reuse either core alone, and gains no dependency.
        pure-cores:
          list-mode: strict
          files: ["**/abortset/**", "**/batchdecode/**", "!$test"]
          allow: [$gostd]
        # A program that uses the library links only franz-go and its two compression libraries.
        library-dependencies:
          list-mode: strict
          files:
            - "!$test"
            # other modules
            - "!${config-path}/{bench,cmd/rcc,examples,internal/tools/installtest,rckafkago,rckgo/programs,rcpostgres,rcprom}/**"
            # test helpers
            - "!**/{harnesstest,rctest}/*.go"
            - "!**/internal/testkit/**"
          allow:
            - $gostd
            - example.com/readcommitted/abortset
            - example.com/readcommitted/batchdecode
            - example.com/readcommitted/conformance
            - example.com/readcommitted/internal/
            - example.com/readcommitted/rcconsumer
            - example.com/readcommitted/rcworker
            - example.com/readcommitted/segment
            - github.com/klauspost/compress
            - github.com/pierrec/lz4/v4
            - github.com/twmb/franz-go/pkg/
          deny:
            - pkg: github.com/twmb/franz-go/pkg/kfake
              desc: kfake is for tests and the CLI
        # An adapter shows that the public API is enough, apart from a few helpers.
        adapters-use-stable-api:
          list-mode: lax
          files: ["${config-path}/{rckafkago,rcpostgres,rcprom}/**", "!$test"]
          allow:
            - example.com/readcommitted/internal/broker$
            - example.com/readcommitted/internal/contexts$
            - example.com/readcommitted/internal/kgovalue$
            - example.com/readcommitted/internal/recordcopy$
          deny:
            - pkg: example.com/readcommitted/internal/
              desc: an adapter is built on the public API and these few packages
        # The public API is enough to build a framework on the consumer.
        worker-uses-public-api:
          list-mode: lax
          files: ["${config-path}/{rctable,rcworker}/**", "!$test"]
          allow:
            - example.com/readcommitted/internal/contexts$ # plumbing, like the next one
            - example.com/readcommitted/internal/recordcopy$
            - example.com/readcommitted/internal/kgovalue$ # typed access to the public OptValue
            - example.com/readcommitted/internal/progress$ # the worker's own format, which rcc reads too
            - example.com/readcommitted/internal/produced$ # the consumer tells it how each record is produced
            - example.com/readcommitted/internal/readable$ # the worker tells a table when an input was readable
            - example.com/readcommitted/internal/topicname$ # the identity that CommitRecords and EndAfter document
          deny:
            - pkg: example.com/readcommitted/internal/
              desc: use the public API of rcconsumer
        # An example still builds when it is copied to another module.
        examples-use-public-api:
          list-mode: lax
          files: ["${config-path}/examples/**", "!$test"]
          deny:
            - { pkg: example.com/readcommitted/internal/, desc: use the public API }
            - { pkg: example.com/readcommitted/examples/, desc: each example stands alone }
        # An example in a package's documentation runs when it is copied too.
        doc-examples-use-public-api:
          list-mode: lax
          files: ["**/example*_test.go"]
          deny:
            - { pkg: example.com/readcommitted/internal/, desc: use the public API }
        # A bug in the consumer's filter must not be in the checker too, directly or through a shared package.
        independent-checker:
          list-mode: lax
          files:
            - "${config-path}/{conformance,internal/broker,internal/contexts,internal/escape,internal/fetchsize,internal/kgovalue}/**"
            - "!**/harnesstest/*.go"
            - "!$test"
          allow:
            - example.com/readcommitted/conformance
            - example.com/readcommitted/internal/broker$
            - example.com/readcommitted/internal/contexts$
            - example.com/readcommitted/internal/escape$
            - example.com/readcommitted/internal/fetchsize$
            - example.com/readcommitted/internal/kgovalue$
          deny:
            - pkg: example.com/readcommitted/
              desc: the checker shares no code that parses or filters batches with the consumer
        # Scenarios must see each response as the broker sent it; only the audit shares the consumer's requests.
        harness-own-client:
          list-mode: lax
          files: ["${config-path}/conformance/**", "!**/conformance/audit/**", "!$test"]
          deny:
            - pkg: example.com/readcommitted/conformance/audit
              desc: the audit uses internal/broker
            - pkg: example.com/readcommitted/internal/broker
              desc: use conformance/internal/wire
            - pkg: example.com/readcommitted/internal/fetchsize
              desc: scenarios choose their own fetch sizes
        # Mutants test the harness and its client, so they must not share their bugs.
        independent-mutants:
          list-mode: lax
          files: ["**/conformance/internal/mutant/**", "!$test"]
          allow:
            - example.com/readcommitted/conformance/internal/chanlock$
            - example.com/readcommitted/conformance/internal/model$
          deny:
            - pkg: example.com/readcommitted/
              desc: mutants must not be built from the code under test
        # A fixture that the code under test encodes would hide a bug in both directions.
        independent-fixtures:
          list-mode: lax
          files: ["**/internal/testkit/batchtest/**", "!$test"]
          deny:
            - pkg: example.com/readcommitted/
              desc: fixtures must not be made by the code under test
        # No released package or binary links test code.
        no-test-code:
          list-mode: lax
          files:
            - "!$test"
            - "!**/{clitest,harnesstest,rctest}/*.go"
            - "!**/internal/testkit/**"
            - "!**/bench/internal/fill/*.go" # encodes benchmark data with batchtest
          deny:
            - { pkg: example.com/readcommitted/cmd/rcc/internal/clitest, desc: only for tests }
            - { pkg: example.com/readcommitted/conformance/internal/harness/harnesstest, desc: only for tests }
            - { pkg: example.com/readcommitted/conformance/internal/mutant, desc: only for tests }
            - { pkg: example.com/readcommitted/internal/testkit/, desc: only for tests }
            - { pkg: example.com/readcommitted/rcconsumer/internal/rctest, desc: only for tests }
            - { pkg: github.com/rogpeppe/go-internal, desc: only for tests }
            - { pkg: github.com/stretchr/testify, desc: only for tests }
            - { pkg: go.uber.org/goleak, desc: only for tests }
            - { pkg: pgregory.net/rapid, desc: only for tests }
            - { pkg: testing$, desc: only for tests }
            - { pkg: testing/, desc: only for tests }
    exhaustive:
      default-signifies-exhaustive: true
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: context-as-argument
        - name: exported
        - name: package-comments
        - name: receiver-naming
  exclusions:
    rules:
      - path: _test\.go
        linters: [errcheck]
        text: (Close|Fprint)

formatters:
  enable: [gofumpt, goimports]
  settings:
    goimports:
      local-prefixes: [example.com/readcommitted]
    gofumpt:
      module-path: example.com/readcommitted
