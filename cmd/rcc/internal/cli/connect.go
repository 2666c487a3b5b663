package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/clientconf"
	"example.com/readcommitted/internal/kgovalue"
)

const (
	dialTimeout = clientconf.DefaultDialTimeout
	// RequestTimeout is the default of [Timeout].
	RequestTimeout = 2 * dialTimeout
)

// Timeout returns the limit of one admin operation, including its retries.
// request.timeout.ms raises it.
func Timeout(client *kgo.Client) time.Duration {
	return max(RequestTimeout, kgovalue.RequestTimeoutOverhead.Of(client))
}

// ClientOptions returns the kgo options that all clients of a command share. [App.Dial] may add to
// them, so call it again for each later client.
func (a *App) ClientOptions(command string, seeds []string) []kgo.Opt {
	opts := []kgo.Opt{
		kgo.SeedBrokers(seeds...),
		kgo.ClientID(a.clientID(command)),
		kgo.DialTimeout(dialTimeout),
		kgo.WithHooks(&a.quota, &a.timeouts, &a.advertised),
		kgo.WithLogger(a.logger()),
	}
	if versions := a.maxVersions.Load(); versions != nil {
		opts = append(opts, kgo.MaxVersions(versions))
	}
	return append(opts, a.Config.Options()...)
}

func (a *App) pingTimeout() time.Duration {
	return max(cmp.Or(a.Config.DialTimeout, dialTimeout), a.Config.RequestTimeout)
}

// Connect is like [App.Dial] but returns an admin client.
func (a *App) Connect(ctx context.Context, seeds []string, opts []kgo.Opt) (*kadm.Client, error) {
	client, err := a.Dial(ctx, seeds, opts)
	if err != nil {
		return nil, err
	}
	return kadm.NewClient(client), nil
}

// Dial returns a client after verifying that a broker responds. kgo
// would otherwise retry silently, whereas a CLI should fail fast and name the
// address. Dial logs in at each address at most twice, so that a wrong password
// does not lock the account.
func (a *App) Dial(ctx context.Context, seeds []string, opts []kgo.Opt) (*kgo.Client, error) {
	if err := ValidateSeeds(seeds); err != nil {
		return nil, err
	}
	if err := a.Config.Login(ctx); err != nil {
		return nil, err
	}
	client, err := a.negotiate(ctx, seeds, opts)
	_, invalid := errors.AsType[*UsageError](err)
	switch {
	case err == nil:
		a.connState.responded.Store(true)
		return client, nil
	case invalid:
		return nil, err
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	a.recordTimeout(err)
	return nil, a.ConnectError(seeds, err)
}

func (a *App) dialOnce(ctx context.Context, seeds []string, opts []kgo.Opt) (*kgo.Client, error) {
	client, err := kgo.NewClient(append(slices.Clone(opts),
		kgo.WithHooks(&a.connState), kgo.RequestRetries(3), kgo.RetryTimeout(dialTimeout), kgo.MetadataMinAge(100*time.Millisecond))...)
	if err != nil {
		return nil, &UsageError{Err: fmt.Errorf("brokers %s: %w", strings.Join(seeds, ","), err)}
	}
	if err := kgovalue.Verify(client); err != nil {
		client.Close()
		return nil, &UsageError{Err: err}
	}
	if err := a.ping(ctx, client, seeds); err != nil {
		client.Close()
		return nil, err
	}
	return client, nil
}

// maxPingTimeouts limits the wait for a cluster that does not respond.
const maxPingTimeouts = 3

// ping drops a seed after each timeout. kgo tries the seeds in order, so a broker
// that accepts connections but never responds would hide the others.
func (a *App) ping(ctx context.Context, client *kgo.Client, seeds []string) error {
	for attempt := 1; ; attempt++ {
		pingCtx, cancel := context.WithTimeout(ctx, a.pingTimeout())
		err := client.Ping(pingCtx)
		timedOut := errors.Is(pingCtx.Err(), context.DeadlineExceeded)
		cancel()
		if err == nil || !timedOut || attempt == min(len(seeds), maxPingTimeouts) {
			return err
		}
		if err := client.UpdateSeedBrokers(seeds[attempt:]...); err != nil {
			return err
		}
	}
}

// ValidateSeeds returns a usage error for the first malformed address. An
// address that may contain a password is identified by its position instead of
// its text.
func ValidateSeeds(seeds []string) error {
	for i, seed := range seeds {
		shown := cmp.Or(seed, `""`)
		if strings.Contains(strings.Join(seeds[i:], ""), "@") { // a comma or a space in a password splits its address
			shown = strconv.Itoa(i + 1)
		}
		if problem, hint := clientconf.CheckAddress(seed); problem != "" {
			return &UsageError{Err: fmt.Errorf("broker address %s: %s", shown, problem), Hint: hint}
		}
	}
	return nil
}

// UnwrapAuthError returns the Kafka error inside a [kadm.AuthError], and any
// other error unchanged.
func UnwrapAuthError(err error) error {
	if auth, ok := errors.AsType[*kadm.AuthError](err); ok {
		return auth.Err
	}
	return err
}
