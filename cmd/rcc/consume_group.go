package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/rcconsumer"
)

// consumeAsMember reads as a member of a group.
func (a *App) consumeAsMember(ctx context.Context, f *consumeFlags, format appendRecord, seeds []string, spec readSpec) error {
	opts := a.ClientOptions("consume", seeds)
	admin, err := a.Connect(ctx, seeds, opts)
	if err != nil {
		return err
	}
	defer admin.Close()
	if _, err := describeTopics(ctx, admin, spec.topics); err != nil {
		return err
	}
	if err := checkGroup(ctx, admin, f.group); err != nil {
		return err
	}
	a.Announce("reading at %s as a member of group %s: %s, until %s", f.isolation.Value, f.group, strings.Join(spec.topics, ", "), f.until.text)
	m := &membership{app: a, group: f.group, admin: admin, spec: spec, starts: make(startOffsets)}
	auth := &authWatcher{}
	opts = append(opts, rcconsumer.WithHooks(auth))
	m.consumer, err = rcconsumer.New(append(opts, m.options(f.markers)...)...)
	if err != nil {
		return err
	}
	defer m.consumer.CloseAllowingRebalance()
	r := newReader(m.consumer, nil, format, a.Stdout, f.count)
	r.uncommitted, r.member, r.auth = spec.uncommitted, m, auth
	return a.readAll(ctx, r)
}

// checkGroup asks the group's coordinator for its commits, so that a group that
// may not be used is named at once.
func checkGroup(ctx context.Context, admin *kadm.Client, group string) error {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	for {
		_, err := admin.FetchOffsets(ctx, group)
		if err == nil || errors.Is(err, kerr.GroupIDNotFound) { // it will be made
			return nil
		}
		if !kerr.IsRetriable(err) || !sleep(ctx, retryBackoff) {
			return fmt.Errorf("group %s: %w", group, UnwrapAuthError(err))
		}
	}
}

// commitTimeout bounds the last commits of a read, also of one that was
// interrupted.
const commitTimeout = 10 * time.Second

// finishGroupRead commits what was printed, however the read ended. A commit that
// failed is the error of a read that would have none: its records come again.
func (a *App) finishGroupRead(ctx context.Context, r *reader, err error) error {
	commitErr := r.commitPrinted(ctx)
	r.applyGroupEvents() // the summary tells of what happened meanwhile
	switch {
	case commitErr == nil:
		return err
	case err == nil, IsClosedPipe(err):
		return commitErr
	}
	a.Warnf("%v", commitErr) // the first error decides the exit code
	return err
}
