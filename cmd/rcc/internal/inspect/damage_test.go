package inspect

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/testseed"
)

var damageCases = flag.Uint64("damage-cases", 100, "random logs for TestDamageNeverGivesWrongAnswer")

type damageKind string

const (
	intact     damageKind = "intact"
	removed    damageKind = "removed"
	emptied    damageKind = "emptied"
	truncated  damageKind = "truncated"
	unreadable damageKind = "unreadable"
	flipped    damageKind = "flipped"
	subset     damageKind = "subset"
)

// damaged is a model's files after one damage.
type damaged struct {
	*model
	kind  damageKind
	path  string
	base  int64 // of the path's segment
	at    int   // the flipped byte, or the remaining length
	files map[string][]byte
	named []int64 // the segments of a subset
}

func newDamaged(r *rand.Rand) *damaged {
	d := &damaged{model: newModel(r), kind: []damageKind{intact, removed, emptied, truncated, truncated, unreadable, flipped, flipped, flipped, subset}[r.IntN(10)]}
	d.files = d.model.files()
	suffix := []string{".log", ".log", ".log", ".txnindex", ".index", ".timeindex", ".snapshot", "-checkpoint", "epoch-checkpoint"}[r.IntN(9)]
	paths := slices.DeleteFunc(slices.Sorted(maps.Keys(d.files)), func(path string) bool { return !strings.HasSuffix(path, suffix) })
	if d.kind == subset {
		d.named = slices.DeleteFunc(slices.Clone(d.bases), func(int64) bool { return r.IntN(2) == 0 })
	}
	if d.kind == intact || d.kind == subset || len(paths) == 0 {
		if len(d.named) == 0 {
			d.kind = intact
			d.named = nil
		}
		return d
	}
	d.path = paths[r.IntN(len(paths))]
	d.base, _ = strconv.ParseInt(strings.TrimSuffix(filepath.Base(d.path), suffix), 10, 64)
	data := d.files[d.path]
	d.at = r.IntN(max(1, len(data)))
	if suffix == ".log" && len(data) > 0 && r.IntN(2) == 0 {
		// A batch boundary, and the header fields that no CRC covers, are the hard cases.
		_, d.at = d.batchAt(d.at)
		if d.kind == flipped {
			d.at += 6 + r.IntN(11)
		}
	}
	switch {
	case d.kind == removed:
		delete(d.files, d.path)
	case d.kind == unreadable:
	case len(data) == 0:
		d.kind = intact
	case d.kind == flipped:
		data[d.at] ^= 1 << r.IntN(8)
	case d.kind == emptied:
		d.at = 0
		d.files[d.path] = nil
	default:
		d.files[d.path] = data[:d.at]
	}
	return d
}

// batchAt returns the batch at a byte of the damaged .log, and its position.
func (d *damaged) batchAt(at int) (_ *modelBatch, position int) {
	_, batches := d.segment(d.base)
	for _, b := range batches {
		if at < position+len(b.bytes()) {
			return b, position
		}
		position += len(b.bytes())
	}
	return nil, position
}

func (d *damaged) write(t *testing.T) {
	require.NoError(t, os.RemoveAll("data"))
	require.NoError(t, os.MkdirAll(modelDir, 0o700))
	for path, data := range d.files {
		require.NoError(t, os.WriteFile(path, data, 0o600))
	}
	if _, ok := d.files[startFile]; ok && d.settled {
		require.NoError(t, os.Chtimes(startFile, time.Time{}, time.Now().Add(time.Hour)))
	}
	if d.kind == unreadable {
		require.NoError(t, os.Chmod(d.path, 0))
	}
}

// Some damage leaves exactly the files of another healthy partition.
const (
	unflushedTail  = "the active segment loses a tail that no checkpoint or snapshot covers"
	otherStart     = "the only record of the log start offset is removed, or names another offset"
	startAtRestart = "the log starts where a rebuilt epoch file would, and no checkpoint says so"
	movedInHole    = "a base offset moves within a compacted hole"
	onlySnapshot   = "the only snapshot of a transaction without data on disk is removed"
)

// lookalike returns the healthy partition that has the same files, if there is one. It
// is nil if the model cannot describe it.
func (d *damaged) lookalike() (_ *model, why string) {
	other := *d.model
	isLog, lastBase := strings.HasSuffix(d.path, ".log"), d.bases[len(d.bases)-1]
	hasStart := len(d.files[startFile]) > 0 && (d.path != startFile || d.kind == intact)
	switch {
	case isLog && d.base == lastBase && (d.kind == emptied || d.kind == truncated):
		if b, _ := d.batchAt(d.at); b.first >= d.durable {
			other.end = b.first
			if other.lsoAt(other.end) < d.cleaned {
				return nil, unflushedTail // the compacted part reflects markers that are lost
			}
			return &other, unflushedTail
		}
	case isLog && d.kind == flipped:
		if b, position := d.batchAt(d.at); d.at-position < 8 && d.fitsHole(b, int64(binary.BigEndian.Uint64(d.files[d.path][position:]))) {
			return nil, movedInHole
		}
	case d.path == epochsFile && d.kind == removed && !hasStart && d.start > d.retained:
		other.start = d.retained
		return &other, otherStart
	case d.path == epochsFile && d.kind == flipped && (!hasStart || !d.settled):
		var entries, epoch int
		if _, err := fmt.Sscanf(string(d.files[d.path]), "0\n%d\n%d %d\n", &entries, &epoch, &other.start); err == nil && (other.start > d.start || other.start < d.start && !hasStart) {
			other.start = max(other.start, d.retained)
			return &other, otherStart
		}
	case d.path == segmentPath(d.retained, ".snapshot") && d.kind == removed && d.lsoAt(d.end) < d.retained && len(d.bases) == 1 && !d.stopped:
		return nil, onlySnapshot
	}
	return d.model, ""
}

// fitsHole reports whether a batch could start at another offset of a compacted segment.
func (d *damaged) fitsHole(b *modelBatch, first int64) bool {
	limit, batches := d.segment(d.base)
	last := first + b.last - b.first
	return d.base <= first && last < limit && !slices.ContainsFunc(batches, func(o *modelBatch) bool {
		return o.first < b.first && o.last >= first || o.first > b.first && o.first <= last
	})
}

// startsAtRestart reports whether DeleteRecords stopped at the start of a segment or
// of a leader epoch, or at a snapshot.
func (m *model) startsAtRestart() bool {
	var before []*modelBatch
	epoch := int32(0)
	for _, b := range m.batches {
		if b.first <= m.start {
			epoch = b.epoch
		}
	}
	for _, base := range m.bases {
		if _, batches := m.segment(base); base < m.start {
			before = slices.DeleteFunc(batches, func(b *modelBatch) bool { return b.first >= m.start })
		}
	}
	if m.start <= m.retained || len(before) == 0 {
		return m.start > m.retained
	}
	last := before[len(before)-1]
	return last.last < m.start && (slices.Contains(m.bases, m.start) || last.epoch < epoch || m.stopped && m.start == m.end)
}

// startsSegment reports whether the log starts before the first batch of a segment.
func (m *model) startsSegment() bool {
	return slices.ContainsFunc(m.bases, func(base int64) bool {
		_, batches := m.segment(base)
		return base == m.start || base < m.start && (len(batches) == 0 || m.start <= batches[0].first)
	})
}

// mayHaveRestarted is false if the snapshots show that the broker never stopped.
func (d *damaged) mayHaveRestarted() bool {
	return d.stopped || !slices.ContainsFunc(d.bases, func(base int64) bool { return d.files[segmentPath(base, ".snapshot")] != nil })
}

// harmsBroker reports whether a broker would serve wrong data from the damaged file.
func (d *damaged) harmsBroker() bool {
	data := d.files[d.path]
	switch filepath.Ext(d.path) {
	case ".log":
		_, position := d.batchAt(d.at)
		return d.kind != intact && (d.kind != flipped || (d.at-position)/4 != 3) // the leader epoch is not used for reads
	case ".index":
		for ; len(data) >= 8; data = data[8:] {
			offset, at := d.base+int64(int32(binary.BigEndian.Uint32(data))), int(binary.BigEndian.Uint32(data[4:]))
			before, _ := d.batchAt(at - 1)
			if _, position := d.batchAt(at); at > 0 && offset < d.end && (position != at || before.last >= offset) {
				return true
			}
		}
	case ".txnindex":
		return slices.ContainsFunc(d.batches, d.isMisfiltered)
	}
	return false
}

// isMisfiltered applies the damaged .txnindex to a batch whose marker is in its segment.
func (d *damaged) isMisfiltered(b *modelBatch) bool {
	limit, _ := d.segment(d.base)
	if b.txn == nil || b.isMarker || len(b.kept) == 0 || b.kept[len(b.kept)-1] < d.start || b.txn.marker < max(1, d.base) || b.txn.marker >= limit {
		return false
	}
	dropped := false
	for data := d.files[d.path]; len(data) >= 34; data = data[34:] {
		field := func(i int) int64 { return int64(binary.BigEndian.Uint64(data[2+8*i:])) }
		dropped = dropped || field(0) == b.txn.producer && field(1) <= b.last && field(2) >= b.txn.marker
	}
	return dropped != (b.txn.outcome == aborted)
}

// trial runs the commands on a damaged partition.
type trial struct {
	*damaged
	t      *testing.T
	want   *model
	name   string
	strict bool // every command must give its result
	tally  map[string]int
}

// run returns the output if the command claims to know its result.
func (tr *trial) run(args ...string) (stdout string, sure bool) {
	code, stdout, stderr := runRCC(tr.t, args...)
	command := strings.Join(slices.DeleteFunc(args[:2:2], func(arg string) bool { return strings.Contains(arg, "/") }), " ")
	tr.tally[fmt.Sprint(command, ": exit ", code)]++
	switch {
	case code == 2, tr.strict && code != 0, code == 3 && (tr.kind == unreadable || tr.kind == intact || tr.kind == subset):
		tr.t.Errorf("%s: %s: exit %d\n%s%s", tr.name, command, code, stdout, stderr)
	case code != 0 && tr.kind == unreadable && !strings.Contains(stdout+stderr, "permission denied") && tr.isUnambiguous():
		tr.t.Errorf("%s: %s does not name the cause\n%s%s", tr.name, command, stdout, stderr)
	}
	return stdout, code == 0
}

// isUnambiguous reports whether the undamaged files prove every result.
func (d *damaged) isUnambiguous() bool { return !d.copied || d.cleaned == 0 && !d.startsAtRestart() }

func (tr *trial) wrong(command, got, want string) {
	if got != want {
		tr.t.Errorf("%s: %s exits 0 with\n%s\ninstead of\n%s", tr.name, command, got, want)
	}
}

// covers reports whether an offset belongs to the files that are read.
func (tr *trial) covers(offset int64) bool {
	return tr.named == nil || slices.ContainsFunc(tr.named, func(base int64) bool {
		limit, _ := tr.segment(base)
		return base <= offset && offset < limit
	})
}

func (tr *trial) checkRead(paths []string) {
	var want strings.Builder
	for offset := range tr.want.end {
		if tr.want.delivers(offset) && tr.covers(offset) {
			fmt.Fprintf(&want, "%d=value of %[1]d ", offset)
		}
	}
	if got, sure := tr.run(append([]string{"segment", "read", "-f", "%o=%s "}, paths...)...); sure {
		tr.wrong("read", got, want.String())
	}
}

func (tr *trial) checkVerify(paths []string, excused bool) {
	got, sure := tr.run(append([]string{"segment", "verify"}, paths...)...)
	if !sure {
		return
	}
	if !excused && tr.harmsBroker() {
		tr.wrong("verify", got, "a finding")
	}
	if m := tr.want; tr.named == nil && !strings.Contains(got, "warning:") {
		_, got, _ = strings.Cut(got, "log start")
		tr.wrong("verify", got, fmt.Sprintf(" %d, LSO %d, log end %d\n", m.start, max(m.start, m.lsoAt(m.end)), m.end))
	}
}

func (tr *trial) checkCount(path string) {
	out, sure := tr.run("count", path, "-J")
	if !sure {
		return
	}
	var r countReport
	require.NoError(tr.t, json.Unmarshal([]byte(out), &r))
	got, m := r.Partitions[0], tr.want
	got.Bytes = 0
	got.AbortedBytes = 0
	want := partitionCount{Start: m.start, End: m.end}
	if tr.named != nil { // it ends with the file's last batch
		want.Start = max(m.start, tr.named[0])
		want.End = tr.named[0]
		if _, batches := m.segment(tr.named[0]); len(batches) > 0 {
			want.End = batches[len(batches)-1].last + 1
		}
		want.End = max(want.Start, want.End)
	}
	want.LSO = max(want.Start, m.lsoAt(want.End))
	want.counts = m.count(want.Start, want.End)
	if tr.named != nil && got.LSO <= max(want.Start, m.lsoAt(m.end)) {
		want.LSO = max(want.LSO, got.LSO) // compaction shows that a transaction ended in a later file
	}
	tr.wrong("count", fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", want))
}

func (tr *trial) checkExplain(path string) {
	for offset := range tr.end + 1 {
		if out, sure := tr.run("explain", fmt.Sprint(path, "@", offset), "-J"); sure {
			var e explanation
			require.NoError(tr.t, json.Unmarshal([]byte(out), &e))
			tr.wrong("explain", fmt.Sprint(offset, " ", e.Status, " ", e.Delivered), fmt.Sprint(offset, " ", tr.want.statusOf(offset), " ", tr.want.delivers(offset)))
		}
	}
}

// Each command gives the model's result, or an exit code other than 0.
func TestDamageNeverGivesWrongAnswer(t *testing.T) {
	t.Setenv("RCC_BROKERS", "")
	t.Chdir(t.TempDir())
	obeyPermissions(t)
	tally := make(map[string]int)
	coverage := testseed.NewCoverage(t, map[string]int{"no wrong result": 25, "the exact result": 3})
	for _, seed := range testseed.Series(t, *damageCases) {
		d := newDamaged(rand.New(rand.NewPCG(seed, 0)))
		want, why := d.lookalike()
		if want != nil && want.startsAtRestart() && want.startsSegment() && d.mayHaveRestarted() && (d.copied || d.path == startFile || want.start != d.start) {
			want = nil
			why = cmp.Or(why, startAtRestart)
		}
		tally[cmp.Or(why, "detectable")]++
		c := coverage.NewCase()
		if !c.Applies("no wrong result", want != nil) {
			continue
		}
		d.write(t)
		tr := &trial{
			damaged: d, t: t, want: want, tally: tally, strict: c.Applies("the exact result", d.kind == intact && d.isUnambiguous()),
			name: fmt.Sprintf("TEST_SEED=%d (%s %s at %d %v)", seed, d.kind, d.path, d.at, d.named),
		}
		paths := []string{modelDir}
		if d.named != nil {
			paths = nil
			for _, base := range d.named {
				paths = append(paths, segmentPath(base, ".log"))
			}
		}
		tr.checkRead(paths)
		tr.checkVerify(paths, why != "")
		d.named = slices.Clip(d.named[:min(1, len(d.named))]) // the others take one path
		tr.checkCount(paths[0])
		tr.checkExplain(paths[0])
	}
	for _, key := range slices.Sorted(maps.Keys(tally)) {
		t.Logf("%7d %s", tally[key], key)
	}
}
