package main

// These topics have the text that the help of several commands refers to.

const hangingHelp = `rcc txn abort and rcc txn commit write the marker of a hanging transaction. They
refuse any other verdict, because a marker would end only one partition of a
running transaction. For a running one, use "rcc txn terminate". A refusal exits
with 1, or with 4 if the verdict or the outcome is unknown.

The proof:
  __transaction_state must prove the outcome that you write, which needs READ on
  that topic. There is no proof after compaction, or if the producer keeps its
  epoch. If you know the outcome from another partition or from the application,
  add --force. That flag overrules no proof.

A lost marker:
  If the transaction has ended on a follower, the leader has lost its marker. A
  new marker does not repair that replica; see
  docs/kafka-faults.md#a-lost-marker.

The producer:
  If the producer could still commit these records, rcc fences it first, which
  needs WRITE on its transactional ID. If it is running other transactions, rcc
  refuses until you stop or restart it. The marker has the records' epoch, so
  Kafka refuses the marker if the producer has written to the partition in a
  later epoch. A write at the same moment can fail the producer's transaction.

Several transactions that hang as one:
  One marker decides all open transactions of its producer in the partition. So
  rcc refuses a commit if any of them has provably aborted, and an abort if any
  has provably committed. If both have happened, only
  "rcc txn abort --discard-committed" ends them. rcc prints the command that
  saves the committed records, and says whom a copy of them is for. Other
  clients lose them all. This library loses only those of the last transaction,
  so it would get the earlier ones twice if you produced them again.`

const inspectingHelp = `explain, count and timeline read a topic, or a DIR: a partition directory or one
.log file, which needs no broker. If an argument could be both and brokers are
configured, write ./DIR or pass --live. The exit code is 3 for corrupt data, and
4 for a foreign format or an unknown outcome.

Topics:
  A topic is read up to the high watermark (HW) that each partition has when the
  read begins. The read follows leader changes, and fails after a minute without
  progress. If retention deletes unread offsets, it restarts, at most twice. If
  a partition fails, count and timeline print the others and exit with its
  error; timeline -J lists it in failed_partitions.

Unknown outcomes:
  If the broker skips offsets without evidence of compaction, transactions that
  were open at the gap are unknown. A transaction is also unknown if its
  producer's later batches show that its marker is missing. On a topic, its last
  batch is read again to confirm that; if compaction has removed the batch
  meanwhile, the read restarts.

Fences:
  Some brokers begin each transaction with a fence, an offset that they never
  serve. If each transaction has its own missing offset before it, and no other
  is missing, rcc takes those offsets for fences, and says so. A lost offset
  before a log's only transaction passes for a fence. If an open transaction has
  only its fence so far, the exit code is 4, after up to a minute. On a
  compacted topic, a fence counts as compacted. In a directory, no offset counts
  as a fence.`

const timesHelp = `--from and --until take a time in these forms, and rcc prints the resolved time:
  date or time  @2026-01-31 or @2026-01-31T08:00:00+01:00; without a zone, UTC
  relative      @-1h or @-7d
  Unix time     10 or 11 digits are seconds, 12 to 14 milliseconds, 15 to 17
                microseconds, and more nanoseconds. Fewer than 10 digits are
                milliseconds, unless they form a date such as @20260131

In consume:
  A time means the first record that the read would print with that timestamp or
  a later one. Markers never count, and at read_committed nor do aborted
  records. If there is no such record, as for a time in the future, the time
  means the current end of the log. --until does not wait for the record: it
  warns that the period may be incomplete, also with -q, and exits with 0. If a
  producer keeps its input's old timestamps, rcc downloads the earlier records
  to find the time.

In check audit and timeline:
  --from selects the first offset with that timestamp or a later one, even a
  marker. --until selects the first such record that is plain or committed.`
