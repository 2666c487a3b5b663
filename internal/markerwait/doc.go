// Package markerwait decides the transactional batches of one partition by their markers. It does no I/O and reads
// no clock. Its caller sends the request that a [Wait] describes, and passes it the response and the time.
//
// A broker's list of aborted transactions, and its last stable offset (LSO), can be wrong in ways that no response
// shows. Only the marker is the outcome. So a transactional batch waits until its producer's next marker has been read,
// and all later batches wait behind it. That marker can be far away, even beyond the LSO:
//
//	producer 7    = = C   ? ?   ? ?   ?     ?     C
//	producer 8          x     A     ?   ? C     .     .
//	                      ^           ^       ^ ^
//	                      head    buffered  seen LSO
//
// # States
//
//	state         the next request begins at   its batches
//	nothingWaits  the decided offset           are decided, or wait
//	buffering     the end of the copies        wait as copies
//	skimming      seen                         give only outcomes, and are fetched again
//	lookingAhead  seen, at read_uncommitted    give outcomes, and wait as unstable copies
//	listing       the end of the lists         give only their list
//
// A batch without a marker leads from nothingWaits to buffering, and a lack of room on to skimming. At the LSO, either
// leads to lookingAhead. A limited wait needs the lists of a transaction's first bytes, and goes back for them in
// listing if only a look-ahead has read those. Each state leads to nothingWaits once head is decided and no batch waits
// behind it, or once head must be fetched again. Wait.readOn chooses the state, and Wait.Refill can end a skim.
//
// # What ends a wait
//
//	event                                     finite limit             infinite limit
//	the producer's next marker                the marker decides       the same
//	MaxBytes, MaxTime, or an unusable batch   the lists decide         it goes on
//	the end of the log, without the marker    the lists decide if one  it goes on; see Missing
//	                                          has it, else at a limit
//	a sign that the marker is lost            the lists decide         Undecidable
//	proof that it was never written           Undecidable              the same
//
// At an Undecidable batch, the caller holds the partition. If the lists have already decided a part of its transaction,
// that is too late, and they decide the rest. An entry is an outcome that an operator has stated. It replaces the
// verdict of the lists, or Undecidable, but never a marker.
//
// # When a batch is read again
//
// Compaction removes a transaction's records first, and its marker later. If both happen between two responses, the
// producer's next marker belongs to another transaction, and an offset gap or an emptied marker is the only sign. A
// marker after such a sign therefore decides only a batch that was read with it, or after it. If that batch still has
// records, its own marker cannot have been removed, unless the replica has lost it. A limited wait saves that second
// read if the batch's list agrees with the marker.
//
// A Fetch by name does not show that the topic was recreated, so a batch and a marker of different responses may be of
// different logs. Before such a marker overrules the list, both are read again.
//
// Any single response can be wrong. So a gap at its start must be confirmed, and a batch is undecidable only if a
// second read finds it so again.
//
// # Files
//
// response.go applies a response, and verdicts.go decides its batches. ledger.go and bookmark.go remember how
// transactions end, and limit.go and clock.go measure their waits. gaps.go confirms gaps, second_read.go lists the
// doubts, unstable.go has the copies from beyond the LSO, and loan.go saves the copies of large transactions.
package markerwait
