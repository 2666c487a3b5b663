package inspect

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/segment"
)

const explainHelp = `Explain why a read_committed consumer does or does not get an offset, with the
header of its batch and the marker that decides it. The exit code is 0 either way,
and 4 if the outcome is unknown.`

// NewExplainCommand returns the rcc explain command.
func NewExplainCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "explain TOPIC/PARTITION@OFFSET | DIR@OFFSET",
		Short:   "explain why an offset is or is not delivered",
		Long:    explainHelp,
		Example: "  rcc explain orders/0@1042\n  rcc explain /var/lib/kafka/orders-0@1042 -J",
	}
	t := newTarget(a, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		offset, err := t.resolveOffset(args[0])
		if err != nil {
			return err
		}
		return t.each(cmd.Context(), func(s source) error {
			e, err := explain(cmd.Context(), s, offset)
			if err != nil {
				return err
			}
			e.connectionFlags = a.ConnectionFlags()
			t.problems.Undecided = e.Status == unknown
			return report(t, e)
		})
	}
	return cmd
}

func (t *target) resolveOffset(arg string) (int64, error) {
	invalid := usage("want TOPIC/PARTITION@OFFSET or DIR@OFFSET", "for example: rcc explain orders/0@1042")
	at := strings.LastIndexByte(arg, '@')
	offset, err := strconv.ParseUint(arg[at+1:], 10, 63)
	if at < 0 || err != nil {
		return 0, invalid
	}
	if err = t.resolve(arg[:at]); err == nil && t.path == "" && t.partition == allPartitions {
		err = invalid
	}
	return int64(offset), err
}

// search fills in an explanation during a scan.
type search struct {
	*explanation
	txn    *segment.Transaction // of the record
	stable bool                 // a marker moved a directory's LSO past the offset
	// Whether any problem, or corruption, was reported since the previous batch.
	afterProblem, afterCorruption bool
}

func explain(ctx context.Context, src source, offset int64) (*explanation, error) {
	o := src.info()
	s := search{explanation: &explanation{
		Schema: "readcommitted.explain/1", Topic: o.topic, Partition: o.partition, Offset: offset, Start: o.start, live: o.live,
	}}
	if o.live {
		s.LSO, s.End = &o.lso, &o.hw
	}
	if offset < o.start {
		s.Status = deleted
	} else if summary, err := src.scan(ctx, offset, segment.Visitor{Batch: s.batch, Transaction: s.transaction, Problem: s.problem}); err == nil {
		s.reachedEnd(summary)
	} else if !errors.Is(err, errDone) {
		return nil, err
	}
	s.conclude()
	return s.explanation, nil
}

func (s *search) problem(p segment.Problem) {
	s.afterProblem, s.afterCorruption = true, s.afterCorruption || p.Corrupt
}

func (s *search) batch(b *segment.Batch, t *segment.Transaction) (err error) {
	switch {
	case b.LastOffset() < s.Offset:
		s.afterProblem, s.afterCorruption = false, false
	case s.Status == "":
		s.Status, err = s.classify(b, t)
	case t != nil && t == s.txn && b.IsControl():
		s.Marker = newHeader(b)
	}
	return cmp.Or(err, s.stopIfDecided())
}

// classify takes the first batch that ends at or after the offset.
func (s *search) classify(b *segment.Batch, t *segment.Transaction) (status, error) {
	if b.FirstOffset > s.Offset {
		return s.gap(), nil
	}
	s.Batch = newHeader(b)
	if b.Compacted() {
		if records, err := b.Decode(s.Offset); err != nil || len(records) == 0 || records[0].Offset != s.Offset {
			return compacted, err
		}
	}
	switch {
	case b.IsControl():
		return marker, nil
	case t == nil:
		return nonTransactional, nil
	}
	s.txn = t
	return open, nil
}

func (s *search) gap() status {
	if s.afterProblem {
		return unknown
	}
	return compacted
}

func (s *search) transaction(t *segment.Transaction) error {
	if t == s.txn {
		s.Status = status(t.Outcome.String())
	}
	s.stable = s.stable || t.LastStableOffset > s.Offset
	return s.stopIfDecided()
}

// stopIfDecided reads on in a directory while an earlier transaction may hold the
// record back.
func (s *search) stopIfDecided() error {
	if s.Status == "" || s.Status == open || s.Status.deliverable() && !s.live && !s.stable {
		return nil
	}
	return errDone
}

func (s *search) reachedEnd(summary segment.Summary) {
	s.LSO, s.End = &summary.LastStableOffset, &summary.EndOffset
	switch {
	case s.Status == open && s.Offset < *s.LSO: // the broker says that it has ended
		s.Status = unknown
	case s.Status != "":
	case s.Offset >= *s.End && !s.afterCorruption:
		s.Status = beyondEnd
	default:
		s.Status = s.gap()
	}
}
