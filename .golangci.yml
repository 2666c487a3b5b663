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
      rules: # allowed imports of each package; see docs/architecture.md
        abortset:
          list-mode: strict
          files: ["**/abortset/*.go", "!$test"]
          allow: [$gostd]
        batchdecode:
          list-mode: strict
          files: ["**/batchdecode/*.go", "!$test"]
          allow: [$gostd] # the decompressor is passed in
        codec:
          list-mode: strict
          files: ["**/internal/codec/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/batchdecode
            - github.com/klauspost/compress
            - github.com/pierrec/lz4/v4
            - github.com/twmb/franz-go/pkg/kgo
        recycle:
          list-mode: strict
          files: ["**/internal/recycle/*.go", "!$test"]
          allow: [$gostd]
        pass:
          list-mode: strict
          files: ["**/internal/pass/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/abortset
            - example.com/readcommitted/batchdecode
            - example.com/readcommitted/internal/codec
            - example.com/readcommitted/internal/recycle
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        segment:
          list-mode: strict
          files: ["**/segment/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/abortset
            - example.com/readcommitted/batchdecode
            - example.com/readcommitted/internal/pass
            - github.com/twmb/franz-go/pkg/kgo
        broker:
          list-mode: strict
          files: ["**/internal/broker/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        txns:
          list-mode: strict
          files: ["**/internal/txns/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/broker
            - example.com/readcommitted/internal/escape
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        fetchsize:
          list-mode: strict
          files: ["**/internal/fetchsize/*.go", "!$test"]
          allow: [$gostd]
        rcconsumer:
          list-mode: strict
          files: ["**/rcconsumer/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/broker
            - example.com/readcommitted/internal/fetchsize
            - example.com/readcommitted/internal/pass
            - example.com/readcommitted/internal/recycle
            - example.com/readcommitted/internal/txns
            - example.com/readcommitted/rcconsumer/internal/
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        rcconsumer-notify:
          list-mode: strict
          files: ["**/rcconsumer/internal/notify/*.go", "**/rcconsumer/internal/hedge/*.go", "!$test"]
          allow: [$gostd]
        rcconsumer-backoff:
          list-mode: strict
          files: ["**/rcconsumer/internal/backoff/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/rcconsumer/internal/notify
        rcconsumer-fetch-state:
          list-mode: strict
          files: ["**/rcconsumer/internal/cursor/*.go", "**/rcconsumer/internal/readreplica/*.go", "**/rcconsumer/internal/topicid/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/broker
            - example.com/readcommitted/internal/pass
            - example.com/readcommitted/rcconsumer/internal/backoff
        rcconsumer-leaves:
          list-mode: strict
          files: ["**/rcconsumer/internal/committrack/*.go", "**/rcconsumer/internal/fetchsession/*.go", "**/rcconsumer/internal/kgoopt/*.go", "**/rcconsumer/internal/monitor/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/broker
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
            - github.com/twmb/franz-go/pkg/kversion
            - github.com/twmb/franz-go/pkg/sasl
        rcconsumer-subscription:
          list-mode: strict
          files: ["**/rcconsumer/internal/subscription/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/rcconsumer/internal/kgoopt
            - github.com/twmb/franz-go/pkg/kgo
        rcconsumer-fetchbuf:
          list-mode: strict
          files: ["**/rcconsumer/internal/fetchbuf/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/pass
            - example.com/readcommitted/internal/recycle
            - example.com/readcommitted/rcconsumer/internal/notify
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        rcconsumer-fetchtap:
          list-mode: strict
          files: ["**/rcconsumer/internal/fetchtap/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/recycle
            - example.com/readcommitted/rcconsumer/internal/kgoopt
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        rcconsumer-txncommit:
          list-mode: strict
          files: ["**/rcconsumer/internal/txncommit/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/rcconsumer/internal/hedge
            - example.com/readcommitted/rcconsumer/internal/topicid
            - example.com/readcommitted/rcconsumer/internal/kgoopt
            - example.com/readcommitted/rcconsumer/internal/monitor
            - example.com/readcommitted/rcconsumer/internal/notify
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
            - github.com/twmb/franz-go/pkg/kversion
        rckgo:
          list-mode: strict
          files: ["**/rckgo/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/rcconsumer
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        rcprom:
          list-mode: strict
          files: ["**/rcprom/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/rcconsumer$
            - github.com/prometheus/client_golang/prometheus$
        rckafkago:
          list-mode: strict
          files: ["**/rckafkago/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/broker
            - example.com/readcommitted/rcconsumer$
            - github.com/segmentio/kafka-go
            - github.com/twmb/franz-go/pkg/
        rckgo-generate:
          list-mode: strict
          files: ["**/rckgo/internal/generate/*.go", "!$test"]
          allow: [$gostd]
        conformance: # the checker shares no code with the consumer
          list-mode: strict
          files: ["**/conformance/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/conformance/internal/
            - example.com/readcommitted/internal/escape
            - github.com/twmb/franz-go/pkg/kadm
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
            - github.com/twmb/franz-go/pkg/kversion
            - github.com/twmb/franz-go/pkg/sasl
        conformance-audit:
          list-mode: strict
          files: ["**/conformance/audit/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/broker
            - example.com/readcommitted/conformance/internal/model
            - example.com/readcommitted/internal/fetchsize # sizes requests; decides nothing about their content
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        conformance-suites: # no family imports another
          list-mode: strict
          files: ["**/conformance/internal/suite/*/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/conformance/internal/harness$
            - example.com/readcommitted/conformance/internal/history
            - example.com/readcommitted/conformance/internal/model
            - example.com/readcommitted/conformance/internal/netfault
            - example.com/readcommitted/conformance/internal/wire
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        conformance-harness:
          list-mode: strict
          files: ["**/conformance/internal/harness/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/conformance/internal/chanlock
            - example.com/readcommitted/conformance/internal/cluster
            - example.com/readcommitted/conformance/internal/model
            - example.com/readcommitted/conformance/internal/netfault
            - example.com/readcommitted/conformance/internal/trace
            - example.com/readcommitted/conformance/internal/wire
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        conformance-harnesstest:
          list-mode: strict
          files: ["**/conformance/internal/harness/harnesstest/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/conformance/internal/harness
            - example.com/readcommitted/conformance/internal/mutant
            - example.com/readcommitted/internal/kafkatest
            - github.com/stretchr/testify/require
            - github.com/twmb/franz-go/pkg/
        conformance-cluster-trace:
          list-mode: strict
          files: ["**/conformance/internal/cluster/*.go", "**/conformance/internal/trace/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/conformance/internal/model
            - example.com/readcommitted/conformance/internal/wire
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kmsg
        conformance-model:
          list-mode: strict
          files: ["**/conformance/internal/model/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/klauspost/compress/zstd
            - github.com/twmb/franz-go/pkg/kgo # codecs
            - github.com/twmb/franz-go/pkg/kmsg
        conformance-wire:
          list-mode: strict
          files: ["**/conformance/internal/wire/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/conformance/internal/chanlock
            - example.com/readcommitted/conformance/internal/model
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
            - github.com/twmb/franz-go/pkg/kversion
            - github.com/twmb/franz-go/pkg/sasl
        conformance-history: # pure: no network, no clock
          list-mode: strict
          files: ["**/conformance/internal/history/*.go", "!$test"]
          allow: [$gostd]
        conformance-chanlock:
          list-mode: strict
          files: ["**/conformance/internal/chanlock/*.go", "!$test"]
          allow: [$gostd]
        conformance-netfault:
          list-mode: strict
          files: ["**/conformance/internal/netfault/*.go", "!$test"]
          allow: [$gostd]
        conformance-mutant: # independent of the harness that it tests
          list-mode: strict
          files: ["**/conformance/internal/mutant/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/conformance/internal/chanlock
            - example.com/readcommitted/conformance/internal/model
            - github.com/twmb/franz-go/pkg/kerr
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        batchtest:
          list-mode: lax
          files: ["**/internal/batchtest/*.go", "!$test"]
          deny:
            - pkg: example.com/readcommitted/abortset
              desc: fixtures must not be made by the code under test
            - pkg: example.com/readcommitted/batchdecode
              desc: fixtures must not be made by the code under test
            - pkg: example.com/readcommitted/internal/pass
              desc: fixtures must not be made by the code under test
            - pkg: example.com/readcommitted/rcconsumer
              desc: fixtures must not be made by the code under test
        rcc:
          list-mode: strict
          files: ["**/cmd/rcc/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/cmd/rcc/internal/
            - github.com/spf13/
        rcc-check: # no command imports another
          list-mode: strict
          files: ["**/cmd/rcc/internal/check/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/cmd/rcc/internal/checkreport
            - example.com/readcommitted/cmd/rcc/internal/cli$
            - example.com/readcommitted/cmd/rcc/internal/leader
            - example.com/readcommitted/conformance
            - example.com/readcommitted/internal/localkafka
            - example.com/readcommitted/internal/escape
            - example.com/readcommitted/cmd/rcc/internal/picture
            - example.com/readcommitted/rcconsumer
            - github.com/spf13/
            - github.com/twmb/franz-go/pkg/
            - golang.org/x/time/rate
        rcc-commands:
          list-mode: strict
          files: ["**/cmd/rcc/internal/consume/*.go", "**/cmd/rcc/internal/demo/*.go", "**/cmd/rcc/internal/txn/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/broker
            - example.com/readcommitted/cmd/rcc/internal/recordfmt
            - example.com/readcommitted/cmd/rcc/internal/cli$
            - example.com/readcommitted/cmd/rcc/internal/leader
            - example.com/readcommitted/internal/escape
            - example.com/readcommitted/cmd/rcc/internal/picture
            - example.com/readcommitted/internal/pass
            - example.com/readcommitted/internal/txns
            - example.com/readcommitted/rcconsumer
            - github.com/spf13/
            - github.com/twmb/franz-go/pkg/
        rcc-leader:
          list-mode: strict
          files: ["**/cmd/rcc/internal/leader/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/broker
            - example.com/readcommitted/cmd/rcc/internal/cli$
            - example.com/readcommitted/internal/fetchsize
            - github.com/twmb/franz-go/pkg/
        rcc-inspect:
          list-mode: strict
          files: ["**/cmd/rcc/internal/inspect/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/broker
            - example.com/readcommitted/cmd/rcc/internal/cli$
            - example.com/readcommitted/cmd/rcc/internal/leader
            - example.com/readcommitted/batchdecode
            - example.com/readcommitted/internal/escape
            - example.com/readcommitted/cmd/rcc/internal/picture
            - example.com/readcommitted/segment
            - github.com/spf13/
            - github.com/twmb/franz-go/pkg/
        rcc-lag:
          list-mode: strict
          files: ["**/cmd/rcc/internal/lag/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/broker
            - example.com/readcommitted/cmd/rcc/internal/cli$
            - example.com/readcommitted/cmd/rcc/internal/leader
            - example.com/readcommitted/internal/escape
            - example.com/readcommitted/internal/pass
            - github.com/spf13/
            - github.com/twmb/franz-go/pkg/
        rcc-exporter:
          list-mode: strict
          files: ["**/cmd/rcc/internal/exporter/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/cmd/rcc/internal/cli$
            - example.com/readcommitted/cmd/rcc/internal/lag
            - example.com/readcommitted/cmd/rcc/internal/leader
            - example.com/readcommitted/internal/txns
            - github.com/prometheus/
            - github.com/spf13/
            - github.com/twmb/franz-go/pkg/kgo
        rcc-checkreport:
          list-mode: strict
          files: ["**/cmd/rcc/internal/checkreport/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/cmd/rcc/internal/cli$
            - example.com/readcommitted/conformance
            - example.com/readcommitted/internal/escape
            - example.com/readcommitted/cmd/rcc/internal/picture
            - example.com/readcommitted/cmd/rcc/internal/textfile
            - github.com/jstemmer/go-junit-report/v2
            - go.yaml.in/yaml/v3
        rcc-cli:
          list-mode: strict
          files: ["**/cmd/rcc/internal/cli/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/broker
            - example.com/readcommitted/batchdecode
            - example.com/readcommitted/cmd/rcc/internal/clientconf
            - example.com/readcommitted/internal/escape
            - example.com/readcommitted/cmd/rcc/internal/picture
            - example.com/readcommitted/segment
            - github.com/schollz/progressbar/v3
            - github.com/spf13/
            - github.com/twmb/franz-go/pkg/
            - golang.org/x/sys/unix
            - golang.org/x/term
            - golang.org/x/time/rate
        rcc-clitest:
          list-mode: strict
          files: ["**/cmd/rcc/internal/clitest/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/conformance
            - github.com/stretchr/testify/require
            - github.com/twmb/franz-go/pkg/kgo
        rcc-offline-recordfmt:
          list-mode: strict
          files: ["**/cmd/rcc/internal/offline/*.go", "**/cmd/rcc/internal/recordfmt/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/cmd/rcc/internal/cli$
            - example.com/readcommitted/cmd/rcc/internal/recordfmt
            - example.com/readcommitted/internal/codec
            - example.com/readcommitted/internal/escape
            - example.com/readcommitted/segment
            - github.com/spf13/
            - github.com/twmb/franz-go/pkg/
        localkafka-capture:
          list-mode: strict
          files: ["**/internal/localkafka/*.go", "**/internal/kafkatest/capture/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/twmb/franz-go/pkg/kbin
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/kmsg
        kafkatest:
          list-mode: strict
          files: ["**/internal/kafkatest/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/internal/localkafka
            - example.com/readcommitted/internal/tlstest
            - github.com/stretchr/testify/require
            - github.com/twmb/franz-go/pkg/
            - go.uber.org/goleak
        tlstest:
          list-mode: strict
          files: ["**/internal/tlstest/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/stretchr/testify/require
        clientconf:
          list-mode: strict
          files: ["**/internal/clientconf/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/readcommitted/cmd/rcc/internal/textfile
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/twmb/franz-go/pkg/sasl
            - github.com/aws/aws-sdk-go-v2
            - golang.org/x/oauth2
            - software.sslmate.com/src/go-pkcs12
        picture:
          list-mode: strict
          files: ["**/internal/picture/*.go", "!$test"]
          allow: [$gostd, example.com/readcommitted/internal/escape]
        escape:
          list-mode: strict
          files: ["**/internal/escape/*.go", "!$test"]
          allow: [$gostd]
        textfile:
          list-mode: strict
          files: ["**/internal/textfile/*.go", "!$test"]
          allow: [$gostd]
        library:
          list-mode: lax
          files: ["!$test", "!**/internal/kafkatest/*.go", "!**/internal/batchtest/*.go", "!**/internal/tlstest/*.go", "!**/clitest/*.go", "!**/harnesstest/*.go", "!**/rctest/*.go"]
          deny:
            - pkg: example.com/readcommitted/cmd/rcc/internal/clitest
              desc: test helpers are for tests
            - pkg: example.com/readcommitted/conformance/internal/harness/harnesstest
              desc: test helpers are for tests
            - pkg: example.com/readcommitted/internal/batchtest
              desc: fixture builders are for tests
            - pkg: example.com/readcommitted/internal/kafkatest
              desc: test helpers are for tests
            - pkg: example.com/readcommitted/internal/tlstest
              desc: test helpers are for tests
            - pkg: example.com/readcommitted/rcconsumer/internal/rctest
              desc: test helpers are for tests
            - pkg: testing$
              desc: only tests and test helpers
            - pkg: math/rand$
              desc: use math/rand/v2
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
