package fetchsched

// Reason names the rule that has delayed or limited a request. Its text is for the debug log.
type Reason string

// Reasons for a Wait.
const (
	FailureBackoff   Reason = "backoff after a failed request"
	Throttled        Reason = "the broker's throttle time"
	EmptyBackoff     Reason = "backoff after an early empty response"
	Linger           Reason = "collecting changed partitions"
	ResponseUnpolled Reason = "the application has not polled the buffered response"
	HandlerBusy      Reason = "the application is busy, so new records wait at the broker"
	MaxBytesBuffered Reason = "FetchMaxBytes are buffered"
	PrefetchBuffered Reason = "PrefetchBytes are buffered"
	LiveBuffered     Reason = "the buffer is full, also for live partitions"
	BudgetUsedUp     Reason = "waiting for BufferBytes or MaxConcurrentFetches"
	NoPartitions     Reason = "no partition is assigned, unpaused and at a valid offset"
)

// Reasons for a Wait or a Limit.
const (
	PartitionFull    Reason = "a partition's buffer is full"
	PartitionBackoff Reason = "a partition is in backoff"
	AwaitingTurn     Reason = "a partition waits for the room of other waits for markers"
	ReadingAhead     Reason = "read-ahead is running"
	QuotaUsedUp      Reason = "read-ahead has used up the quota"
)

// Reasons for a Limit.
const (
	OptionMaxBytes       Reason = "FetchMaxBytes"
	OptionPartitionBytes Reason = "FetchMaxPartitionBytes"
	OptionMaxWait        Reason = "FetchMaxWait"
	LongestPoll          Reason = "the cap on FetchMaxWait"
	BufferShare          Reason = "the broker's share of BufferBytes"
	PrefetchShare        Reason = "the broker's share of PrefetchBytes"
	BudgetLeft           Reason = "the free part of BufferBytes"
	AfterTimeout         Reason = "a request has timed out"
	AfterEviction        Reason = "backlogs share BufferBytes after an eviction"
	OnlyLive             Reason = "the buffer is full, so only live partitions are fetched"
	CheckingLive         Reason = "checking for live records beside a backlog"
	MeasuringLink        Reason = "read-ahead is measuring the link"
	SharedResponse       Reason = "backlogs share the response for a slow application"
	Probing              Reason = "probing a partition with empty responses"
	LookingAhead         Reason = "a partition needs a marker beyond the LSO"
	AwaitingMarker       Reason = "a partition waits for a marker"
	ReadingToMarker      Reason = "a partition reads on to a distant marker"
	Confirming           Reason = "confirming a start offset or the end offsets"
	AfterOversized       Reason = "the last response exceeded its limit"
	Changing             Reason = "seeks or partition changes are frequent"
)
