package conformance

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/internal/harness"
)

// Leftover is something that an older run made and that is still there.
type Leftover struct {
	Kind  string    `json:"kind"` // topic, group, or transactional ID: one with an open transaction
	Name  string    `json:"name"`
	Began time.Time `json:"run_began"`
}

// RunID is the run that made it.
func (l Leftover) RunID() string { return madeNames.FindStringSubmatch(l.Name)[1] }

// Leftovers are all of them that a cluster shows to this user.
type Leftovers struct {
	Found   []Leftover
	Younger []Leftover // that which runs left, or work with, that began later
	Hints   []string   // what could not be looked for, and why

	run *harness.Runner
}

// FindLeftovers looks for what runs made that began longer ago than age. It
// goes by whole names, so that only runs with an ID of [NewRunID] count. Close
// them.
func FindLeftovers(ctx context.Context, opts []kgo.Opt, age time.Duration) (*Leftovers, error) {
	r, err := connect(ctx, Config{Options: opts, RunID: NewRunID()}.withDefaults())
	if err != nil {
		return nil, err
	}
	l := &Leftovers{run: r}
	now := time.Now()
	for _, kind := range []struct {
		name string
		list func(context.Context) ([]string, error)
	}{{"transactional ID", r.Admin.ListOpenTransactions}, {"group", r.Admin.ListGroups}, {"topic", r.Admin.ListTopics}} {
		names, err := kind.list(ctx)
		if err != nil {
			if ctx.Err() != nil {
				l.Close()
				return nil, ctx.Err()
			}
			l.Hints = append(l.Hints, fmt.Sprintf("%ss cannot be listed: %v", kind.name, err))
		}
		for _, name := range slices.Sorted(slices.Values(names)) {
			at, ok := began(name)
			switch f := (Leftover{Kind: kind.name, Name: name, Began: at.UTC()}); {
			case !ok || at.After(now):
			case at.Before(now.Add(-age)):
				l.Found = append(l.Found, f)
			default:
				l.Younger = append(l.Younger, f)
			}
		}
	}
	return l, nil
}

// Remove ends the open transactions, then deletes groups and topics. It returns
// what is still there.
func (l *Leftovers) Remove(ctx context.Context) (left []string) {
	for _, f := range l.Found {
		switch f.Kind {
		case "topic":
			l.run.Resources.AddTopic(f.Name)
		case "group":
			l.run.Resources.AddGroup(f.Name)
		default:
			l.run.Resources.AddTransactionalID(f.Name)
		}
	}
	return l.run.Admin.CleanUp(ctx)
}

// Close ends the connections.
func (l *Leftovers) Close() { l.run.Close() }

// NewRunID is the ID of a run that begins at this moment: the Unix time in
// seconds as eight hexadecimal digits, and four random ones. Whoever finds a
// name of the run can tell its age from the name alone.
func NewRunID() string { return runIDAt(time.Now()) }

func runIDAt(at time.Time) string {
	var random [2]byte
	_, _ = rand.Read(random[:]) // never fails; see crypto/rand
	return fmt.Sprintf("%08x%s", uint32(at.Unix()), hex.EncodeToString(random[:]))
}

// madeNames are names that runs with an ID of [NewRunID] give to topics, groups
// and transactional IDs: prefix, run ID, scenario, and what the scenario adds.
var madeNames = regexp.MustCompile(`^` + NamePrefix + `(([0-9a-f]{8})[0-9a-f]{4})-[A-Za-z]-[0-9]{2}(-[A-Za-z0-9._-]*)?$`)

// began is when the run began that made a name. ok is false for names that no
// run made.
func began(name string) (at time.Time, ok bool) {
	m := madeNames.FindStringSubmatch(name)
	if m == nil {
		return time.Time{}, false
	}
	seconds, err := strconv.ParseUint(m[2], 16, 32)
	return time.Unix(int64(seconds), 0), err == nil
}
