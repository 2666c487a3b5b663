package cli

import (
	"errors"
	"io/fs"
	"math"
	"syscall"

	"github.com/spf13/pflag"

	"example.com/readcommitted/segment"
)

const permissionHint = "run rcc as the broker's user, or on a readable copy"

// LogFlags holds the flags of the commands that read a partition directory.
type LogFlags struct {
	startOffset int64
	compacted   bool
}

// Register adds the flags to a flag set.
func (f *LogFlags) Register(flags *pflag.FlagSet) {
	flags.Int64Var(&f.startOffset, "log-start-offset", -1, "a directory's first `OFFSET`; 0 includes deleted records, -1 uses its checkpoint files")
	flags.BoolVar(&f.compacted, "compacted", false, "trust that gaps between segments are compaction; if a file is missing, outcomes can be wrong")
}

// OpenLog opens a partition directory, or .log files of one directory.
func (a *App) OpenLog(f LogFlags, paths ...string) (*segment.Log, error) {
	if f.startOffset < -1 {
		return nil, &UsageError{Err: errors.New("--log-start-offset must be an offset or -1")}
	}
	l, err := segment.Open(paths...)
	if _, foreign := errors.AsType[*segment.FormatError](err); foreign {
		err = &UndecidedError{Err: err}
	}
	if errors.Is(err, syscall.EMFILE) {
		return nil, &HintError{Err: err, Hint: "each segment needs two open files; raise ulimit -n"}
	}
	if errors.Is(err, fs.ErrPermission) {
		return nil, &HintError{Err: err, Hint: permissionHint}
	}
	if err != nil {
		return nil, &HintError{Err: err, Hint: "pass a partition directory such as orders-0, or .log files from one"}
	}
	if f.compacted {
		l.CleanedOffset = math.MaxInt64
	}
	if f.startOffset >= 0 {
		l.SetStartOffset(f.startOffset)
	} else if l.StartOffset > l.BaseOffset() {
		a.Warnf("%s: offsets %d to %d are deleted but still on disk; --log-start-offset 0 includes them", paths[0], l.BaseOffset(), l.StartOffset-1)
	}
	if l.Partition < 0 {
		a.Infof("the directory name %q is not TOPIC-PARTITION; using it as the topic, with partition -1", l.Topic)
	}
	return l, nil
}

// LogProblems prints the problems of partition directories to stderr.
type LogProblems struct {
	App            *App
	Corrupt, Notes int64
	Undecided      bool // an outcome or a format is unknown
	// Doubts are those of all problems. Harmless ones do not affect the command's result.
	Doubts, Harmless segment.Doubt
	MissingMarkers   int64 // not among the Notes
}

// maxProblems limits the printed problems of each severity.
const maxProblems = 20

// MaxMissingMarkers is higher than the limit for other problems, because an operator must find each transaction's outcome.
const MaxMissingMarkers = 1000

// Report prints the first problems of each severity, and counts the rest.
func (ps *LogProblems) Report(p segment.Problem) {
	ps.Doubts |= p.Doubt
	if p.Kind == segment.KindMissingMarker && !p.Corrupt {
		ps.MissingMarkers++
		if ps.MissingMarkers <= MaxMissingMarkers {
			ps.App.Warnf("warning: %s", p)
		}
		return
	}
	count, label := &ps.Notes, "warning"
	if p.Corrupt {
		count = &ps.Corrupt
		label = "corrupt"
	}
	if p.Corrupt && p.Kind == segment.KindWrongIndex {
		label = "wrong index"
	}
	*count++
	if *count <= maxProblems {
		ps.App.Warnf("%s: %s", label, p)
	} else if *count == maxProblems+1 {
		ps.App.Warnf("%s: more are omitted; rcc segment verify lists them all", label)
	}
}

// Err sets the exit code if a file is corrupt or the result is undecided.
func (ps *LogProblems) Err() error {
	if n := ps.MissingMarkers - MaxMissingMarkers; n > 0 {
		ps.App.Warnf("warning: %s left out; rcc segment verify lists them all", Plural(n, "more missing marker"))
	}
	doubts := ps.Doubts &^ ps.Harmless
	if doubts&segment.UnknownStart != 0 {
		ps.App.Warnf("the log start offset is unknown; pass --log-start-offset")
	}
	if ps.Corrupt > 0 {
		return &ExitCodeError{Code: ExitFindings}
	}
	if ps.Undecided || doubts != 0 {
		return &ExitCodeError{Code: ExitUndecided}
	}
	return nil
}
