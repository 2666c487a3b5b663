package conformance

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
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

	run *Runner
}

// FindLeftovers looks for what runs made that began longer ago than age. It
// goes by whole names, so that only runs with an ID of [NewRunID] count. Close
// them.
func FindLeftovers(ctx context.Context, opts []kgo.Opt, age time.Duration) (*Leftovers, error) {
	r, err := NewRunner(ctx, Config{Options: opts, RunID: NewRunID()})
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
