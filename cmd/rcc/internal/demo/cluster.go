package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// cluster is the in-process broker or the user's cluster, with the demo's
// topic.
type cluster struct {
	topic  string
	prefix string // transactional ID prefix
	opts   []kgo.Opt
	admin  *kadm.Client
	fake   *kfake.Cluster // nil on a real cluster
	keep   bool
	// timeout limits the creation and each cleanup step. Cleanup also runs after an interrupt.
	timeout time.Duration

	created   bool // the topic may exist; also set if CreateTopics got no response
	mayAppear bool // CreateTopics timed out, so the broker may still apply it
	hasGroups bool // the groups may exist
}

// openCluster starts an in-process broker or connects to the user's cluster, and
// creates the topic. Names on the user's cluster include the run ID. In-process
// names are fixed, so that the output is reproducible.
func openCluster(ctx context.Context, a *cli.App, keep bool) (*cluster, error) {
	c := &cluster{topic: "demo", keep: keep}
	if err := a.LoadConfigFor(cli.ConfigUse{IgnoreEnv: true}); err != nil {
		return nil, err
	}
	seeds := a.ExplicitSeeds()
	if len(seeds) == 0 && len(a.Properties)+len(a.PropertyFiles) > 0 {
		return nil, &cli.UsageError{Err: fmt.Errorf("client properties given, but no broker address"), Hint: "pass -b HOST:PORT, or remove -X and -F to use an in-process broker"}
	}
	if len(seeds) == 0 {
		fake, err := kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			return nil, fmt.Errorf("starting in-process broker: %w", err)
		}
		c.fake = fake
		seeds = fake.ListenAddrs()
	} else {
		c.topic = "rcc-demo-" + a.RunID
		c.prefix = c.topic + "-"
	}
	c.timeout = max(cli.RequestTimeout, a.Config.RequestTimeout)
	admin, err := a.Connect(ctx, seeds, a.ClientOptions("demo", seeds))
	if err != nil {
		c.closeFake()
		return nil, err
	}
	c.admin = admin
	c.opts = a.ClientOptions("demo", seeds)
	if err := c.createTopic(ctx); err != nil {
		if closeErr := c.close(ctx); closeErr != nil {
			a.Warnf("%s", cli.OneLine(closeErr.Error()))
		}
		return nil, err
	}
	return c, nil
}

// createTopic creates the topic with the default replication factor and waits
// until its leader responds to ListOffsets.
func (c *cluster) createTopic(ctx context.Context) error {
	var last error
	requestCtx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	replication := int16(-1)
	if c.fake != nil {
		replication = 1
	}
	// An interrupt waits for the response, or the cleanup could overtake the request.
	createCtx, cancelCreate := context.WithTimeout(context.WithoutCancel(ctx), c.timeout)
	defer cancelCreate()
	_, err := c.admin.CreateTopic(createCtx, 1, replication, nil, c.topic)
	c.created = !creationRejected(err)
	c.mayAppear = createCtx.Err() != nil
	if err != nil {
		return fmt.Errorf("create topic %s: %w", c.topic, cli.UnwrapAuthError(err))
	}
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		ends, err := c.admin.ListEndOffsets(requestCtx, c.topic)
		o, ok := ends.Lookup(c.topic, 0)
		if ok && err == nil && o.Err == nil {
			return nil
		}
		if requestCtx.Err() == nil {
			last = cmp.Or(o.Err, err, last)
		}
		select {
		case <-requestCtx.Done():
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return c.noLeaderError(last)
		case <-tick.C:
		}
	}
}

// creationRejected reports whether a CreateTopics error proves that the topic
// was not created.
func creationRejected(err error) bool {
	code, ok := errors.AsType[*kerr.Error](cli.UnwrapAuthError(err))
	return ok && !code.Retriable && code != kerr.UnknownServerError && code != kerr.TopicAlreadyExists
}

// noLeaderError returns the error for a timeout while waiting for the leader.
// last is the latest ListOffsets error, or nil.
func (c *cluster) noLeaderError(last error) error {
	if last == nil || cli.IsTimeout(last) {
		return cli.WrapRequestError("ListOffsets for topic "+c.topic, context.DeadlineExceeded)
	}
	err := fmt.Errorf("topic %s has no leader after %s: %w", c.topic, c.timeout, cli.UnwrapAuthError(last))
	return &cli.HintError{Err: err, Hint: "check the broker logs: the topic was created, but its partition has no leader"}
}

// close deletes the topic and groups unless --keep is set, and stops the
// in-process broker. It ignores the cancellation of ctx, so that an interrupted
// demo still cleans up.
func (c *cluster) close(ctx context.Context) error {
	defer c.closeFake()
	defer c.admin.Close()
	if c.fake != nil || c.keep {
		return nil
	}
	var errs []error
	for _, remove := range []func(context.Context) error{c.deleteTopic, c.deleteGroups} {
		cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.timeout)
		errs = append(errs, remove(cleanupCtx))
		cancel()
	}
	return errors.Join(errs...)
}

func (c *cluster) deleteTopic(ctx context.Context) error {
	if !c.created {
		return nil
	}
	_, err := c.admin.DeleteTopic(ctx, c.topic)
	missing := errors.Is(err, kerr.UnknownTopicOrPartition)
	if missing && c.mayAppear {
		return fmt.Errorf("topic %s was not found, but the request that timed out may still create it", c.topic)
	}
	if err == nil || missing {
		return nil
	}
	return fmt.Errorf("failed to delete topic %s: %w", c.topic, cli.UnwrapAuthError(err))
}

func (c *cluster) closeFake() {
	if c.fake != nil {
		c.fake.Close()
	}
}

// description returns the end of the opening message, which says whether the
// broker is in-process and whether the topic is kept.
func (c *cluster) description() string {
	switch {
	case c.fake != nil:
		return ", on an in-process broker"
	case c.keep:
		rccGroup, kgoGroup := c.groupNames()
		return fmt.Sprintf("; keeping the topic and the groups %s and %s", rccGroup, kgoGroup)
	}
	return "; the topic and two groups are deleted on exit"
}
