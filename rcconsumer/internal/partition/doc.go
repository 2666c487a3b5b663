// Package partition holds the state of a consumed partition, and every rule that changes it. It sends
// no request and starts no goroutine. The consumer does the I/O: it asks a [State]
// for the next request, sends it, and applies the response.
//
// Each method of a State locks it, makes one transition, and unlocks it. The unlock passes the
// transition's [Events] to the [Owner], which wakes polls and fetchers. The methods for polls also release
// the lock while they decode or call hooks.
//
// A partition has two offsets that are never mixed. The fetch offset follows the last scanned batch.
// The position follows the last record that a poll has returned. The buffer holds all between them.
//
//   - state.go has the fields and the lock, and env.go all that a partition knows of its consumer.
//   - position.go moves the position, and has seeks.
//   - obstacle.go says whether the partition may be fetched, and why not.
//   - request.go, response.go, empty.go and parking.go are the fetcher's side; failures.go has its errors.
//   - findings.go lets a fetcher pass over a backlog without the lock.
//   - buffer.go, decode.go and take.go are the side of polls; visits.go orders partitions for them, and panic.go
//     ends the process at a panic inside one.
//   - lookup.go, reset.go, reset_job.go and validation.go find and check the fetch offset.
//   - leader.go, topic_id.go and end_offsets.go apply metadata and end offsets.
//   - group.go has the assignment, commit.go chooses commits, and origin.go traces a record to its log.
//   - markers.go waits for markers; wait_time.go tells that wait the time, and wait_turn.go shares its room.
//   - earlier_wait.go carries a wait from one assignment to the next.
//   - look_ahead.go reads beyond the LSO for a marker, and recent_lso.go says when such a partition has caught up.
//   - hold.go holds the partition where a marker was never written or is lost, and search.go looks up that outcome.
//   - read_ahead.go lends a partition to read-ahead.
//   - end_progress.go and rewrites.go say whether a load has reached its end.
//   - report.go, anomalies.go, loss.go, deletion.go, stats.go and hooks.go report.
package partition
