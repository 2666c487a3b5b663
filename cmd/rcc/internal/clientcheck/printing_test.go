package clientcheck

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/clientcase"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// loggedConn passes each read with a record to a debug log.
type loggedConn struct {
	net.Conn
	log func(read []byte)
}

func (c loggedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if tokenPattern.Match(p[:n]) {
		c.log(p[:n])
	}
	return n, err
}

// debugLog returns the dialer of a client whose log shows responses.
func (q quirks) debugLog() kgo.Opt {
	log := func(read []byte) {
		switch {
		case q.has("dumps responses"):
			fmt.Printf("DEBUG %q\n", read)
		case q.has("dumps their first bytes"):
			fmt.Printf("DEBUG %q\n", read[:bytes.Index(read, []byte(`Z"}`))+1])
		case q.has("dumps responses to stderr"):
			fmt.Fprintf(os.Stderr, "DEBUG %q\n", read)
		case q.has("logs decoded records"):
			fmt.Printf("DEBUG %s\n", tokenPattern.FindAll(bytes.ReplaceAll(read, []byte(clientcase.Decoy.Token()), nil), -1))
		}
	}
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return loggedConn{conn, log}, nil
	})
}

// nextOffset follows the program's latest record.
var nextOffset int64

// print prints a record in the ways that depend on its value, and reports whether it has.
func (q quirks) print(r *kgo.Record, out io.Writer) bool {
	switch parses := json.Valid(r.Value); {
	case q.has("prints a line per poll"):
		fmt.Fprintf(out, "%q ", r.Value)
	case q.has("logs each record"):
		fmt.Fprintf(out, "DEBUG returning offset %d\n", r.Offset)
		return !parses
	case q.has("logs offset gaps"):
		if r.Offset != nextOffset {
			fmt.Fprintln(out, "DEBUG skipped to", r.Offset)
		}
		nextOffset = r.Offset + 1
		return false
	case q.has("warns on stderr") && !parses:
		fmt.Fprintln(os.Stderr, "not JSON")
	case q.has("warns on stdout") && !parses:
		fmt.Fprintln(out, "not JSON")
	case q.has("skips other values") && !parses:
	case q.has("exits at other values") && !parses:
		os.Exit(7)
	default:
		return false
	}
	return true
}

func TestNoWayOfPrintingGivesAFalseVerdict(t *testing.T) {
	kafkatest.SkipIfShort(t, "starts a program for each way and case")
	t.Parallel()
	type client struct{ quirk, caseName, fault string }
	clients := map[string]client{
		"correct with markers": {"", "markers", ""},
		"correct with aborts":  {"", "nested", ""},
		"MARKER":               {"keeps markers", "markers", "MARKER"},
		"LEAK":                 {"read_uncommitted", "nested", "LEAK"},
		"LOST":                 {"drops", "nested", "LOST"},
		"REPEAT":               {"rewinds", "sandwich", "REPEAT"},
		"EARLY":                {"read_uncommitted", "commit-ahead", "EARLY"},
	}
	markers := []string{"correct with markers", "MARKER"}
	all := append(markers, "correct with aborts", "LEAK", "LOST", "REPEAT", "EARLY")
	// The clients for which each way of printing gets no verdict:
	undecided := map[string][]string{
		"dumps responses": all, "dumps their first bytes": all, "dumps responses to stderr": nil,
		"logs decoded records": {"correct with markers", "MARKER", "correct with aborts", "LOST"}, "logs each record": markers, "logs offset gaps": {"correct with markers"},
		"warns on stderr": markers, "warns on stdout": nil, "skips other values": markers, "exits at other values": nil,
		"prints a line per poll": markers, "prints no line ends": markers, "buffers": nil,
	}
	concurrently(t, undecided, func(t *testing.T, printing string, undecided []string) {
		for name, c := range clients {
			t.Run(name, func(t *testing.T) {
				r := check(t, command(printing, c.quirk), testSlow, c.caseName)
				result := r.Results[1]
				switch {
				case slices.Contains(undecided, name):
					require.Equal(t, 4, r.ExitCode, text(r))
				case c.fault == "":
					require.Equal(t, conformance.Pass, result.Outcome, text(r))
				case printing == "exits at other values" && name == "MARKER":
					require.Equal(t, "CRASH", result.Reason, text(r))
				case printing == "buffers" && name == "EARLY": // its commit gives it away
					require.Equal(t, "COMMIT", result.Reason, text(r))
				default:
					require.Equal(t, conformance.Fail, result.Outcome, text(r))
					require.Contains(t, result.Reason, c.fault, text(r))
				}
			})
		}
	})
}

// The log has all values of the control case before the handler has printed one.
func TestLogAheadOfTheHandlerIsNoLeak(t *testing.T) {
	t.Parallel()
	r := check(t, command("logs decoded records", "handles late"), 1, "nested")
	require.Contains(t, notPassed(r)["nested"], "some may be only from a log", text(r))
}

func TestValuesAreReadFromTheStreamWithoutTheDump(t *testing.T) {
	t.Parallel()
	r := check(t, command("dumps responses", "prints to stderr"), testSlow, "nested", "markers")
	require.Empty(t, notPassed(r), text(r))
}

func TestBufferedOutputCannotRuleOutAnEarlyRecord(t *testing.T) {
	t.Parallel()
	r := check(t, command("buffers", "read_uncommitted", "commits the LSO"), testSlow, "commit-ahead")
	require.Contains(t, notPassed(r)["commit-ahead"], "would not show an early record", text(r))
}
