// Package aheadfetch reads the backlog of a broker's partitions ahead, over extra connections. Package
// readahead decides what pays, and package neighbour what other clients can bear.
//
// The fetcher passes its responses to a [Reader], which measures them and asks its connSet for
// connections. Once enough are open, it starts a run. The fetcher hands partitions over to the run as
// streams, and leaves them out of its own requests. A run is only a cache: at any doubt it drops a
// stream, and the fetcher continues at the partition's fetch offset. So only the fetcher handles errors.
//
// A Reader has up to two lasting goroutines: the run, with one more for each range in flight, and the
// keeper of the connections, with one more for a login. No lock of this package is held while a method
// of a partition is called.
package aheadfetch
