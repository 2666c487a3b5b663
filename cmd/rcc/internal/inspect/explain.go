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
and 4 if the outcome is unknown.

A faulty replica lets other clients get aborted records. For such a record,
explain checks the leader's list of aborted transactions, or the directory's
transaction index. It checks no other replica, and the exit code stays 0.

With -J, exposure.status is filtered, exposed or unknown. exposure.reason says
why it is unknown: for example, the LSO has not passed the record, the request
failed, only one of two responses omitted the transaction, an index is
unreadable, or you named one .log file.`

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
			t.problems.Undecided = e.Status == unknown // the status reflects the other doubts
			t.problems.Harmless = ^segment.Unreadable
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
	log    *segment.Log         // nil if live
	txn    *segment.Transaction // of the record
	stable bool                 // a marker moved a directory's LSO past the offset
	// Whether any problem, or a loss of data, was reported since the previous batch.
	afterProblem, afterLoss bool
	// skipped means that the scan has passed a part in which transactions may have begun
	// or ended. lsoUnknown means that one of them may hold the record back.
	skipped, lsoUnknown bool
	// earlierAborts has the offset of each producer's last abort marker before the record.
	earlierAborts map[int64]int64
}

func explain(ctx context.Context, src source, offset int64) (*explanation, error) {
	o := src.info()
	s := search{log: o.log, earlierAborts: map[int64]int64{}, explanation: &explanation{
		Schema: "readcommitted.explain/1", Topic: o.topic, Partition: o.partition, Offset: offset, Start: o.start, live: o.live,
	}}
	lowest, highest := o.start, o.start
	if o.live {
		s.LSO = &o.lso
		s.End = &o.hw
	} else {
		lowest, highest = o.log.StartBounds()
	}
	if offset < lowest {
		s.Status = deleted
		s.conclude()
		return s.explanation, nil
	}
	if offset < highest {
		s.Status = unknown
		s.Reason = "it may be below the log start, or in a file that was not read"
	}
	if summary, err := src.scan(ctx, offset, segment.Visitor{Batch: s.batch, Transaction: s.transaction, Problem: s.problem}); err == nil {
		s.reachedEnd(summary)
	} else if !errors.Is(err, errDone) {
		return nil, err
	}
	if l, ok := src.(*live); ok && l.hasFences && s.Status == compacted {
		s.Status = fence
	}
	if s.lsoUnknown && s.Status.deliverable() {
		s.Reason = reasons[s.Status] + ", but a transaction in an unread part of the log may hold it back"
		s.Status = unknown
	}
	if s.Status == aborted {
		s.Exposure = s.checkExposure(ctx, src)
	}
	s.conclude()
	return s.explanation, ctx.Err()
}

func (s *search) problem(p segment.Problem) {
	if p.Doubt == segment.MissingMarker { // it concerns only its transaction
		return
	}
	s.afterProblem = true
	s.afterLoss = s.afterLoss || p.Corrupt || p.Doubt&(segment.MissingData|segment.Unreadable) != 0
	if p.Doubt&segment.UnknownLSO == 0 {
		return
	}
	s.skipped = true
	switch s.Status {
	case "":
		s.lsoUnknown = true
	case open:
		s.Status = unknown
		s.txn = nil
	default:
	}
}

func (s *search) batch(b *segment.Batch, t *segment.Transaction) (err error) {
	switch {
	case b.LastOffset() < s.Offset:
		s.afterProblem = false
		s.afterLoss = false
		s.noteAbort(b)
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

// gap is the status of an offset that no batch covers. A source reports a problem
// unless it has evidence of compaction or of fences.
func (s *search) gap() status {
	switch {
	case s.afterProblem && s.live:
		s.Reason = "the broker skips it, and nothing shows that compaction removed it"
	case s.afterProblem:
	case !s.live && s.log.Uncleaned(s.Offset):
		s.Reason = "no batch holds it, and this broker's cleaner has not reached it"
	default:
		return compacted
	}
	return unknown
}

func (s *search) transaction(t *segment.Transaction) error {
	if t == s.txn {
		s.Status = status(t.Outcome.String())
		if p := t.MarkerProblem; p != nil {
			s.Reason = p.Reason
			s.MarkerMissing = true
		}
	}
	s.lsoUnknown = s.lsoUnknown || s.skipped && t.FirstOffset <= s.Offset
	s.stable = s.stable || t.LastStableOffset > s.Offset
	return s.stopIfDecided()
}

// stopIfDecided reads on in a directory while an earlier transaction may hold the
// record back.
func (s *search) stopIfDecided() error {
	mayBeHeldBack := s.Status.deliverable() && !s.live && !s.stable
	if s.Status == "" || s.Status == open || mayBeHeldBack {
		return nil
	}
	return errDone
}

func (s *search) reachedEnd(summary segment.Summary) {
	s.LSO = &summary.LastStableOffset
	s.End = &summary.EndOffset
	switch {
	case s.Status == open && s.Offset < *s.LSO: // the broker says that it has ended
		s.Status = unknown
	case s.Status != "":
	case s.Offset >= *s.End && !s.live && s.log.Continues():
		s.Status = unknown
		s.Reason = "it is beyond the end of this file, and the directory has later segments"
	case s.Offset >= *s.End && (s.live || !s.afterLoss):
		s.Status = beyondEnd
	default:
		s.Status = s.gap()
	}
}
