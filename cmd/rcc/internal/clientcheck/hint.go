package clientcheck

import "fmt"

const (
	// firstFetchWithIsolation is the first Fetch version that can read transactions.
	firstFetchWithIsolation = 4

	uncommittedHint = "the program fetches at read_uncommitted, which is a setting and no fault of its library; " +
		"set isolation.level=read_committed, if the library has it"
)

// controlHint suggests why a program did not pass the control case.
func (t *trial) controlHint() string {
	if t.err != nil {
		return "the command runs without a shell; check its path, and use sh -c '...' for pipes or variables"
	}
	seen := t.last()
	a := &seen.activity
	switch {
	case seen.ending == interrupted:
		return ""
	case seen.ending == flooded:
		return "the program must print each record once, and little else"
	case seen.ending == exited && seen.crashed && a.otherTopic == "":
		return "the program failed; see its stderr, and try it by hand with rcc check client --serve plain"
	case a.requestAt.IsZero():
		return "the program sent no request; give it {bootstrap} or RCC_BOOTSTRAP, without TLS or SASL, and raise --slow if it starts slowly"
	case !a.started() && a.otherTopic != "":
		return fmt.Sprintf("the program looked for the topic %q; give it {topic} or RCC_TOPIC", a.otherTopic)
	case !a.started():
		return "the program connected, but did not fetch; it must consume {topic} without SASL, and not in a share group"
	case a.fetchVersion < firstFetchWithIsolation:
		return fmt.Sprintf("the program sends Fetch v%d, which predates transactions; configure it for Kafka 0.11 or newer", a.fetchVersion)
	case a.partitions[0].first > 0:
		return "the program started at the end of the log; set auto.offset.reset to {reset} or RCC_RESET"
	case len(seen.values.counts) == 0:
		return `the program fetched, but printed no value; it must print each value, such as {"id":"RCC0Z"}, as text, and flush each line, in every part of a pipeline`
	case seen.ending == exited:
		return "the program must print every record, and run until SIGINT"
	default:
		return "the program must print every record; raise --slow if its handler is slow"
	}
}
