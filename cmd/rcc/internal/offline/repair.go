package offline

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/escape"
	"example.com/readcommitted/segment"
)

const faultsPage = "docs/kafka-faults.md"

// indexRepair decides which .index files of one log to delete.
//
// A broker that rebuilds an index cuts the segment at a corrupt batch, and loses the records after
// it. So a file is named only once the whole log is known to have no such batch.
type indexRepair struct {
	log      *segment.Log
	faults   faultCounts
	doubts   segment.Doubt
	needed   bool // an index should be rebuilt
	lacks    bool // the replica lacks a segment or a marker that others may have
	finished bool // the scan has reached the end
}

func (r *indexRepair) observe(p segment.Problem) {
	r.faults.add(p)
	r.doubts |= p.Doubt
	r.needed = r.needed || p.Index != nil
	// A marker that no replica has needs no rebuild, and must not block the repair of a wrong index for good.
	missing := p.Kind == segment.KindMissingSegment || p.Kind == segment.KindMissingMarker
	r.lacks = r.lacks || p.Corrupt && missing && !p.AllReplicas
}

// obstacle returns why no file of the log may be deleted. It returns "" if they may, and for a
// healthy log.
func (r *indexRepair) obstacle() string {
	const rebuild = "; rebuild the replica, see " + faultsPage + "#rebuild-a-replica"
	abs, _ := filepath.Abs(r.log.Dir())
	switch name, _ := segment.ParseDirectoryName(filepath.Base(abs)); {
	case name.Suffix != "" && name.Suffix != "future" && (r.needed || r.faults.found()):
		return "the broker does not serve a -" + name.Suffix + " directory"
	case r.faults.batches > 0:
		return "it has a corrupt batch, at which a broker that rebuilds an index cuts the segment" + rebuild
	case r.lacks:
		return "it lacks a segment or a marker, which a new index cannot restore" + rebuild
	case !r.finished, r.doubts&segment.Unreadable != 0:
		return "a part of it was not read, and may have a corrupt batch; verify it again when all of it is readable"
	case !r.needed:
		return ""
	case !r.log.Whole():
		return "only the named files were verified; pass the directory"
	case name.Suffix == "future":
		return "the broker is still copying this replica, and will rename it; verify it again after the move"
	case r.log.Swapping():
		return "the broker will replace segments with the .swap files; verify it again when they are gone"
	case r.doubts&segment.MissingData != 0:
		return "data may be missing; resolve its warnings, and verify it again"
	}
	return ""
}

// repairPlan is the end of the text: what to do about all logs of a run.
type repairPlan struct {
	faults faultCounts
	files  []string // to delete
	notes  []string // why others are not listed
}

// add takes a log after its scan, and completes the lines of its problems.
func (plan *repairPlan) add(r *indexRepair, lines []problemLine) {
	obstacle := r.obstacle()
	if obstacle != "" {
		plan.notes = append(plan.notes, fmt.Sprintf("delete nothing in %s: %s", escape.Shell(r.log.Dir()), obstacle))
	}
	for i := range lines {
		switch l := &lines[i]; {
		case l.problem.Index == nil:
		case obstacle == "":
			l.DeleteFile = plan.addFile(l.problem.Index.OffsetIndex)
		case l.Repair != "" && r.faults.batches == 0: // package segment withholds its advice only for lost batches
			l.Repair = "delete no index: " + obstacle
		}
	}
}

// addFile returns the path to delete, or "" if the file does not exist.
func (plan *repairPlan) addFile(path string) string {
	if strings.HasPrefix(path, "-") { // rm would take it for a flag
		path = "./" + path
	}
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		plan.notes = append(plan.notes, escape.Shell(path)+" is already absent; a broker that starts without it rebuilds the segment's indexes")
		return ""
	}
	plan.files = append(plan.files, path)
	return path
}

// text is empty if there is nothing to do. incomplete means that a path could not be verified.
func (plan *repairPlan) text(incomplete bool) string {
	if len(plan.files)+len(plan.notes) == 0 {
		return ""
	}
	lines := slices.Concat([]string{"", "total: " + plan.faults.String()}, cli.Unique(plan.notes))
	if incomplete {
		lines = append(lines, "delete nothing in the paths that failed with an error: they were not verified")
	}
	files := cli.Unique(slices.Sorted(slices.Values(plan.files)))
	if len(files) > 0 {
		lines = append(lines,
			"repair one broker at a time, and never delete a .txnindex; see "+faultsPage+"#omitted-transactions",
			"save the evidence, stop the broker cleanly, delete "+cli.Plural(int64(len(files)), "file")+", and start it:")
	}
	for _, path := range files {
		lines = append(lines, "  "+escape.Shell(path))
	}
	return strings.Join(lines, "\n") + "\n"
}
