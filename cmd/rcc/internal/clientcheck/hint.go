package clientcheck

import (
	"errors"
	"fmt"
)

const (
	// firstFetchWithIsolation is the first Fetch version that can read transactions.
	firstFetchWithIsolation = 4

	uncommittedHint = "the program fetches at read_uncommitted, so it gets aborted records; " +
		"set isolation.level=read_committed, or use a library or release that supports it"
	printValuesHint = `it must print each value, such as {"id":"RCC0Z"}, as text`
)

// controlHint suggests why a program did not pass the control case.
func (t *trial) controlHint() string {
	if _, ok := errors.AsType[startError](t.err); ok {
		return startHint(t.command[0], t.err)
	}
	if t.err != nil {
		return ""
	}
	seen := t.last()
	a := &seen.activity
	switch {
	case seen.ending == interrupted:
		return ""
	case seen.values.raw:
		return "turn the client's debug log off, or send it to stderr and the values to stdout"
	case seen.ending == flooded:
		return "the program must print each record once, and little else"
	case seen.ending == exited && seen.crashed && a.otherTopic == "":
		return seen.failureHint() + ", and try it by hand with rcc check client --serve plain"
	case seen.ending == exited && !a.started() && a.otherTopic == "":
		return "the program ended with " + seen.exitStatus + " before it fetched; it must stay in the foreground, and run until SIGINT"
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
		return seen.noValueHint()
	case seen.ending == exited:
		return "the program must print every record, and run until SIGINT"
	default:
		return "the program must print every record; raise --slow if its handler is slow"
	}
}

// failureHint says where a program that has failed may have printed why.
func (o *observation) failureHint() string {
	switch {
	case o.stderr.isBlank() && o.stdout.isBlank():
		return "the program failed without output; it must run until SIGINT. Make it print its errors"
	case o.stderr.isBlank():
		return "the program failed; see its stdout"
	case o.stdout.isBlank():
		return "the program failed; see its stderr"
	default:
		return "the program failed; see its stderr and stdout"
	}
}

// noValueHint is for a program that has fetched the records, and printed none of their values.
func (o *observation) noValueHint() string {
	hint := "the program fetched and printed lines, but none holds a value; " + printValuesHint
	if o.stdout.isBlank() && o.stderr.isBlank() {
		hint = "the program fetched, but printed no value; " + printValuesHint
	}
	switch {
	case o.ending == exited:
		return hint + ", and run until SIGINT"
	case !o.stdout.isBlank():
		return hint
	case !o.stderr.isBlank():
		return hint + ". Its stdout is empty, so it may also be buffered"
	default:
		return hint + ", and flush each line, in every part of a pipeline"
	}
}
