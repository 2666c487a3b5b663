// Package waitroom shares the memory for batches that wait for a marker. It does no I/O and reads no clock.
//
// Suppose 32 partitions each have a transaction of 20 MB, and the room for waiting batches is 76 MB. If they all read
// on together, each runs out of room after 2 MB. It must then skim: read on to the marker without keeping the batches,
// and download them a second time. So the partitions of a consumer stand in a queue, and only as many as fit have a
// turn, which is the permission to fetch:
//
//	             turns            no turn
//	queue    [  15 MB   9 MB   4 MB | 1 MB  1 MB  ...  1 MB ]
//	             ^                                       ^
//	             goes first                              drops its batches first
//
// A partition whose turn has ended goes to the end of the queue. docs/architecture.md has a worked example.
//
//   - An [Account] measures the waits of one partition, and says when its turn ends.
//   - [Pace] tells whether the application is fast enough for turns.
//   - [Assign] takes a [Claim] for each partition in the queue, and returns a [Grant] for each.
package waitroom
