package mutant

import "slices"

// fencingMutants mishandle producer IDs, epochs, sequences and transaction
// timeouts.
var fencingMutants = slices.Concat(reinitMutants, zombieMutants, sequenceMutants, timeoutMutants)
