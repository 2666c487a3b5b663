package clientcheck

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"example.com/readcommitted/internal/clientcase"
)

// A marker has no ID, so this file finds it by the lines in its place. A probe first shows which lines
// the program prints for records that look like markers.

// markerHabits is how a program would show a marker. With the zero value, it would not.
type markerHabits struct {
	forms []string // of the lines that it prints only for such a record
	stops bool     // it gets no further than such a record
}

func (h markerHabits) visible() bool { return h.stops || len(h.forms) > 0 }

// newMarkerProbe returns a trial in which the look-alikes leave gaps between the records, as markers do.
func newMarkerProbe(control *trial, h habits) (*trial, error) {
	probe := clientcase.MarkerProbe()
	recording, err := probe.Recording()
	if err != nil {
		return nil, err
	}
	p := &recording.Partitions[0]
	p.Committed = slices.DeleteFunc(p.Committed, func(offset int64) bool { return slices.Contains(clientcase.LookAlikes(), offset) })
	return &trial{Case: probe, recording: recording, command: control.command, limits: control.limits, habits: h}, nil
}

// learnMarkerHabits runs the probe.
func (t *trial) learnMarkerHabits(ctx context.Context) (h markerHabits) {
	t.try(ctx)
	if t.err == nil && t.last().ending != exited && t.needsSecondAttempt() {
		t.try(ctx)
	}
	if t.err != nil {
		return h
	}
	seen := t.last()
	if missing := t.missing(seen); len(missing) > 0 {
		h.stops = seen.crashed && seen.activity.started() || missing[0].Offset == clientcase.LookAlikes()[0]+1
		return h
	}
	usual := slices.Concat(seen.values.formsBetween(0, 1), seen.values.formsBetween(1, 2))
	for _, offset := range clientcase.LookAlikes() {
		own := slices.DeleteFunc(seen.values.formsBetween(offset-1, offset+1), func(form string) bool { return slices.Contains(usual, form) })
		if len(own) == 0 {
			return markerHabits{}
		}
		h.forms = append(h.forms, own...)
	}
	return h
}

// markerGap returns the offset of the first marker in whose place the output meets a condition. from and
// to are the offsets of the records around it.
func (t *trial) markerGap(seen *observation, condition func(from, to int64) bool) (offset int64, found bool) {
	offsets := t.recording.Partitions[0].Committed
	if t.Focus != clientcase.Markers || len(seen.values.counts) != len(offsets) {
		return 0, false
	}
	for i := 1; i < len(offsets); i++ {
		if offsets[i] > offsets[i-1]+1 && condition(offsets[i-1], offsets[i]) {
			return offsets[i] - 1, true
		}
	}
	return 0, false
}

func (t *trial) markerFaults(seen *observation) []fault {
	offset, found := t.markerGap(seen, func(from, to int64) bool {
		return slices.ContainsFunc(seen.values.formsBetween(from, to), func(form string) bool { return slices.Contains(t.habits.markers.forms, form) })
	})
	if !found {
		return nil
	}
	return []fault{{kindMarker, clientcase.Record{Offset: offset}, fmt.Sprintf("printed a record in the place of the marker at %d", offset)}}
}

// markerDoubt explains why the output does not rule out a delivered marker, or returns "".
func (t *trial) markerDoubt(seen *observation) string {
	if t.Focus == clientcase.Markers && !t.habits.markers.visible() {
		return "the program would not show a marker; print one line per record to one stream, also if its value is not JSON"
	}
	offset, found := t.markerGap(seen, func(from, to int64) bool { return seen.values.linesBetween(from, to) > t.habits.lines })
	if found && len(t.markerFaults(seen)) == 0 {
		return fmt.Sprintf("the program printed other lines in the place of the marker at %d; send its log to the other stream", offset)
	}
	return ""
}

// lineOf returns the line of an offset's first value in partition 0, counted from the first value of all.
func (p *printed) lineOf(offset int64) (line int, found bool) {
	i := slices.IndexFunc(p.sightings, func(s sighting) bool { return s.record == clientcase.Record{Offset: offset} })
	if i < 0 {
		return 0, false
	}
	return p.sightings[i].line - p.sightings[0].line, true
}

// linesBetween returns the distance between the first values of two offsets, or 0 if either is missing.
func (p *printed) linesBetween(from, to int64) int {
	first, hasFirst := p.lineOf(from)
	last, hasLast := p.lineOf(to)
	if !hasFirst || !hasLast {
		return 0
	}
	return last - first
}

// formsBetween returns the lines between those values, without the characters that vary with an offset,
// a time or an epoch.
func (p *printed) formsBetween(from, to int64) (forms []string) {
	first, _ := p.lineOf(from)
	lines := strings.Split(string(p.body), "\n")
	for i := first + 1; i < min(len(lines), first+p.linesBetween(from, to)); i++ {
		forms = append(forms, strings.Map(func(r rune) rune {
			if unicode.IsDigit(r) || unicode.IsSpace(r) || unicode.IsControl(r) {
				return -1
			}
			return r
		}, lines[i]))
	}
	return forms
}
