// Package segment reads a Kafka partition directory without a broker.
//
// [Open] takes a copy, the directory of a running broker, or single .log files, and
// never writes. [Log.Scan] visits batches and transactions, [Log.Read] returns the
// records that a read_committed consumer would get, and [Log.Verify] compares the
// transaction index with the log.
//
// Outcomes come from the markers in the log, never from the index. The [Classifier]
// that derives them also accepts batches from Fetch responses.
//
// A corrupt file is not an error: it is reported as a [Problem], and the other files
// are read. A transaction whose marker may have been lost is [Unknown], as is one
// whose producer's later batches show that this replica never got the marker. A problem
// that proves no corruption but makes the result uncertain, such as an unreadable
// file or an unexplained gap, has a [Doubt].
//
// The high watermark is not in the directory, so the end of a log can include data
// that is not yet replicated.
package segment
