package mutant

import "slices"

// fencingMutants mishandle producer IDs, epochs, sequences and transaction
// timeouts.
var fencing = slices.Concat(takeovers, zombies, sequences, timeouts)
