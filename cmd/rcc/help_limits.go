package main

const limitsHelp = `rcc refuses an input past its limit, also from a pipe:
  - Properties, certificates, key and trust stores, tokens, --web.config.file
    and the files that it names: 8 MiB each.
  - Within properties: 100,000 lines; 64 KiB for a value, except PEM and JAAS;
    100 ${...} references, to 8 MiB in all.
  - Within a key store: 2,000 keys and certificates.
  - A saved report: 64 MiB; 500,000 JSON values; 1,000 results, with 1,000
    findings each. replay skips evidence that decompresses to over 128 MiB.
  - A known-failing file: 64 MiB; 100,000 lines.
  - The output of a program under check client: 64 MiB.
  - A .txnindex, .snapshot or checkpoint file: 1 GiB. Past that, rcc warns and
    goes on without the file.

Fetch sizes:
  - count, timeline and check audit request up to 16 MiB per response.
  - To limit that, or the responses of consume, explain and lag, set
    max.partition.fetch.bytes, fetch.max.bytes or receive.message.max.bytes with
    -X. A broker still returns a single batch that exceeds the limit.
  - Setting max.partition.fetch.bytes also turns read-ahead off.

Timeouts:
  - A broker has 5 s for the first connection, and 4 to 10 s for most later
    requests. With retries, a command can take about 35 s to fail. A command
    that runs until Ctrl-C keeps waiting.
  - -X request.timeout.ms=60000 raises these limits to a minute, also for check
    cleanup. check run and check plan use --slow instead, and the exporter also
    limits each collection with --timeout.
  - Most requests are sequential. On a broker that takes 6 s per response,
    consume -g needs over two minutes to get its partitions.
  - A partition is fetched again for about 10 s after UNKNOWN_SERVER_ERROR,
    which some brokers send while a partition moves.
  - consume -g rejoins after an error that a service outlasts too. It exits with
    1 if the group keeps refusing it for 10 s, or for a minute if its instance
    ID is taken, or if OffsetFetch fails for one of its partitions.
  - A rejected login ends consume at once. So does data loss, but --until
    without a group first finishes the other partitions.
  - If a broker stops responding, consume prints "waiting:" and the cause on
    stderr within about 10 s, unless -q is set. lag --watch says that its next
    report is late. That report has unknown rows, and can take minutes.
  - A transient failure of an OAUTHBEARER endpoint is retried for 10 s
    (sasl.login.retry.backoff.max.ms). If a renewal fails, rcc uses the old
    token until that expires.

Quotas:
  - A command that a broker throttles waits, and says so once on stderr, unless
    -q is set. The wait counts towards no timeout, except the exporter's
    --timeout.
  - Each run has its own client.id. To use the quota of a particular one, pass
    -X client.id=NAME.
  - A throttled response without records never counts as the end of a compacted
    log.
  - Kafka never returns a batch that is larger than the quota of one window, by
    default 10 s. With a consumer_byte_rate of 50 kB/s, that is 500 kB. At such
    a batch, consume waits indefinitely. The other commands finish all other
    partitions, and give up that one after 10 minutes without data from its
    broker.`
