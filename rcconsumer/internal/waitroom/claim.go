package waitroom

// This file has the input and the output of Assign. All sizes are in bytes.

// Demand says what a partition needs to read on.
type Demand uint8

// The demands.
const (
	// None is for a partition that cannot send a request now, or whose wait has ended and left records for polls.
	None Demand = iota
	// Turn is for a backlog. It needs room, and is not fetched until it has a turn.
	Turn
	// Urgent is for a partition that was at the end of its log, and has got a large transaction since. It needs room
	// too, but must not wait behind the backlogs. If there is no room, it skims.
	Urgent
	// LinkOnly claims no room, and is fetched at any time, except while Room.Starving. Waiting for a turn would not pay:
	// the partition reads beyond the LSO, its wait exceeds the whole room, or the application is slow or pauses it.
	LinkOnly
)

// Claim describes a partition in the queue.
type Claim struct {
	Demand  Demand
	Waiting int64 // its batches in memory that wait for a marker
	Queued  int64 // its records that polls can take, which will free their memory
	Step    int64 // the size of an ordinary response for it
	// Need is the memory that its recent waits have taken, or 0 if it has had none.
	Need int64
	// Overlaps is set if its latest response has decided batches. If it has a demand all the same, its transactions
	// probably overlap, so each further response frees about as much room as it takes.
	Overlaps bool
	// FirstOfBroker is set for each broker's first claim of a Turn, which need not fit the room. Otherwise the
	// partitions of a slow broker could have all turns, and leave the other brokers idle.
	FirstOfBroker bool
	// ReadsAhead is set if read-ahead fetches it. Without a turn, it would also lose the ranges that are cached or in flight.
	ReadsAhead bool
}

// Room describes the consumer. The first four fields say by how much the waiting batches may grow.
type Room struct {
	Now      int64 // at once
	Polled   int64 // once polls have taken the records of the partitions in the queue
	Empty    int64 // once polls have taken the records of all partitions
	Capacity int64 // if no batch were waiting either
	// Typical is a recent Need of any partition, or 0. It stands in for a partition that has none yet.
	Typical int64
	// Stuck is set if no wait has ended for a while. Only each broker's first wait then has a turn, so that it ends sooner.
	Stuck bool
	// Starving is set if the application has had no records for a while. Only one wait is then fetched, apart from
	// those of read-ahead.
	Starving bool
}

// Grant is the result for a Claim. The zero value has the partition wait for a turn, and keep its batches.
type Grant struct {
	// Turn lets the partition be fetched.
	Turn bool
	// Bytes is the size for its next response. It exceeds Claim.Step if there is room for the shares of the
	// partitions without a turn, so that fewer partitions need no more round trips. It is 0 for LinkOnly.
	Bytes int64
	// Skims is set with Turn if no room is set aside for that response.
	Skims bool
	// Postponed is set in place of Turn if the partition is due, but the room for its next response is still to be freed.
	Postponed bool
	// Drops is set without Turn if an earlier partition needs the room of its batches now.
	Drops bool
}

// unknownSteps is the number of responses for which a wait of unknown length claims room. With fewer, many waits
// would begin, and most be dropped.
const unknownSteps = 4

// wants returns the bytes by which the wait will probably grow, and whether that is more than a guess.
func (c *Claim) wants(typical int64) (bytes int64, known bool) {
	need := c.Need
	if need == 0 && c.Waiting < typical {
		need = typical
	}
	if outgrown := c.Waiting > need+c.Step; need == 0 || outgrown {
		return unknownSteps * c.Step, need > 0
	}
	return max(0, need-c.Waiting) + c.Step, true // the response with the marker ends anywhere after it
}

// droppable returns the bytes that the partition can give up for an earlier one. The other demands are fetched
// without a turn, and would take the room again at once.
func (c *Claim) droppable() int64 {
	if c.Demand == Turn || c.Demand == None {
		return c.Waiting
	}
	return 0
}
