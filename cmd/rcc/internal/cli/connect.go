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

	"example.com/readcommitted/internal/clientconf"
)

const (
	// dialTimeout bounds one connection attempt, unless a property does.
	dialTimeout = 5 * time.Second
	// RequestTimeout bounds one round of questions to a cluster.
	RequestTimeout = 2 * dialTimeout
)

// ClientOptions are kgo's options that every client of this run shares.
func (a *App) ClientOptions(command string, seeds []string) []kgo.Opt {
	opts := []kgo.Opt{
		kgo.SeedBrokers(seeds...),
		kgo.ClientID(a.clientID(command)),
		kgo.DialTimeout(dialTimeout),
	}
	return append(opts, a.Config.Options()...)
}

// dialTimeout bounds one connection attempt of this run.
func (a *App) dialTimeout() time.Duration {
	return cmp.Or(a.Config.DialTimeout, dialTimeout)
}

// Connect opens a client for questions to the cluster and makes sure that one
// broker answers. kgo alone would try again for as long as it is asked to, in
// silence; a command line has to fail at once and say where. No address is tried
// more than twice: a wrong password must not lock a user out.
func (a *App) Connect(ctx context.Context, seeds []string, opts []kgo.Opt) (*kadm.Client, error) {
	if err := ValidateSeeds(seeds); err != nil {
		return nil, err
	}
	client, err := kgo.NewClient(append(slices.Clone(opts),
		kgo.WithHooks(&a.connState), kgo.RequestRetries(3), kgo.RetryTimeout(dialTimeout), kgo.MetadataMinAge(100*time.Millisecond))...)
	if err != nil {
		return nil, &UsageError{Err: fmt.Errorf("brokers %s: %w", strings.Join(seeds, ","), err)}
	}
	// Seeds are tried one after another; some may not answer at all.
	pingCtx, cancel := context.WithTimeout(ctx, a.dialTimeout()*time.Duration(min(len(seeds), 3)))
	defer cancel()
	if err := client.Ping(pingCtx); err != nil {
		client.Close()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, a.ConnectError(seeds, err)
	}
	a.connState.responded.Store(true)
	return kadm.NewClient(client), nil
}

// ValidateSeeds refuses what is no address. It is shown if no password can be in it.
func ValidateSeeds(seeds []string) error {
	for i, seed := range seeds {
		shown := cmp.Or(seed, `""`)
		if strings.Contains(seed, "@") {
			shown = strconv.Itoa(i + 1)
		}
		if problem, hint := clientconf.CheckAddress(seed); problem != "" {
			return &UsageError{Err: fmt.Errorf("broker address %s: %s", shown, problem), Hint: hint}
		}
	}
	return nil
}

// UnwrapAuthError takes kadm's wrapping off an authorization error: the code says
// more than the word "auth".
func UnwrapAuthError(err error) error {
	if auth, ok := errors.AsType[*kadm.AuthError](err); ok {
		return auth.Err
	}
	return err
}
