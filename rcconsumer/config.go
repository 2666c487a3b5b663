package rcconsumer

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// config is everything the engine needs to know of the options, kgo's and ours.
type config struct {
	ours
	opts   []kgo.Opt // as given
	theirs []kgo.Opt // the options that are kgo's

	topics     []string // names, or patterns if regex
	regex      bool
	excluded   []string // patterns
	include    []*regexp.Regexp
	exclude    []*regexp.Regexp
	partitions map[string]map[int32]kgo.Offset
	start      offsetSpec
	reset      offsetSpec
	startAsSet kgo.Offset // start as the user wrote it

	group             string // "": no group
	commitMode        commitMode
	commitInterval    time.Duration
	blockOnPoll       bool
	rebalanceTimeout  time.Duration
	sessionTimeout    time.Duration
	heartbeatInterval time.Duration
	adjust            adjustFunc // nil if not set

	readUncommitted bool
	keepControl     bool
	keepRetryable   bool
	skipCRC         bool
	maxWait         time.Duration
	minBytes        int32
	maxBytes        int32
	maxPartBytes    int32
	maxConcurrent   int
	preferLag       kgo.PreferLagFn // nil if not set
	noSessions      bool
	rack            string
	recheck         time.Duration // how long a follower is read from

	decompressor    kgo.Decompressor // nil: the built-in codecs
	maxDecompressed int
	pools           []kgo.Pool
	allHooks        []kgo.Hook // kgo's and ours, in the order given
	kgoHooks        []kgo.Hook // those that are kgo's, which may be ours as well
	refused         []string
	metadataMaxAge  time.Duration
	missingAfter    time.Duration // a topic that is missing for so long is gone
	autoCreate      bool
	backoff         func(int) time.Duration
	requestTimeout  time.Duration
	logger          kgo.Logger

	given *kgo.Client // never started; knows the options as they were given
}

// split separates our options from kgo's.
func split(opts []kgo.Opt) (o ours, theirs []kgo.Opt, err error) {
	o.bufferBytes = DefaultBufferBytes
	o.stableInterval = DefaultStableOffsetInterval
	o.blockedAfter = DefaultBlockedAfter
	for i, opt := range opts {
		if opt == nil {
			return o, nil, fmt.Errorf("option %d of %d is nil", i+1, len(opts))
		}
		var apply func(*ours) error
		switch our := opt.(type) {
		case option:
			apply = our.apply
			if len(our.hooks) > 0 {
				theirs = append(theirs, kgo.WithHooks(carried(our.hooks)...))
			}
		case groupOption:
			apply = our.apply
		default:
			theirs = append(theirs, opt)
			continue
		}
		if err := apply(&o); err != nil {
			return o, nil, err
		}
	}
	return o, theirs, nil
}

// defaults are put in front of the user's options, so that theirs win.
func defaults() []kgo.Opt {
	return []kgo.Opt{
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(500 * time.Millisecond), // keeps the end offsets of idle partitions fresh
	}
}

// neutral is put behind the user's options: kgo itself must not consume. Of a
// group it keeps the membership.
func (c *Consumer) neutral() []kgo.Opt {
	opts := []kgo.Opt{kgo.WithHooks(c.watch)}
	if c.group != nil {
		return append(opts, c.group.options()...)
	}
	return append(opts, kgo.ConsumeTopics(), kgo.ConsumePartitions(nil))
}

// readConfig validates opts and returns what the engine needs of them.
func readConfig(opts []kgo.Opt) (cfg config, err error) {
	own, theirs, err := split(opts)
	if err != nil {
		return cfg, err
	}
	read := func(cl *kgo.Client) { cfg = configOf(cl) }
	if err := construct(read, append(defaults(), theirs...)...); err != nil {
		return cfg, err
	}
	cfg.ours, cfg.theirs, cfg.opts = own, theirs, slices.Clone(opts)
	cfg.sortHooks()
	return cfg, cfg.compile()
}

func configOf(cl *kgo.Client) config {
	c := config{
		given:             cl,
		topics:            value[[]string](cl, kgo.ConsumeTopics),
		regex:             value[bool](cl, kgo.ConsumeRegex),
		excluded:          value[[]string](cl, kgo.ConsumeExcludeTopics),
		partitions:        value[map[string]map[int32]kgo.Offset](cl, kgo.ConsumePartitions),
		start:             specOf(value[kgo.Offset](cl, kgo.ConsumeStartOffset)),
		startAsSet:        value[kgo.Offset](cl, kgo.ConsumeStartOffset),
		group:             value[string](cl, kgo.ConsumerGroup),
		commitMode:        commitModeOf(cl),
		commitInterval:    value[time.Duration](cl, kgo.AutoCommitInterval),
		blockOnPoll:       value[bool](cl, kgo.BlockRebalanceOnPoll),
		rebalanceTimeout:  value[time.Duration](cl, kgo.RebalanceTimeout),
		sessionTimeout:    value[time.Duration](cl, kgo.SessionTimeout),
		heartbeatInterval: value[time.Duration](cl, kgo.HeartbeatInterval),
		adjust:            value[adjustFunc](cl, kgo.AdjustFetchOffsetsFn),
		reset:             specOf(value[kgo.Offset](cl, kgo.ConsumeResetOffset)),
		readUncommitted:   value[int8](cl, kgo.FetchIsolationLevel) == 0,
		keepControl:       value[bool](cl, kgo.KeepControlRecords),
		keepRetryable:     value[bool](cl, kgo.KeepRetryableFetchErrors),
		skipCRC:           value[bool](cl, kgo.DisableFetchCRCValidation),
		maxWait:           value[time.Duration](cl, kgo.FetchMaxWait),
		minBytes:          value[int32](cl, kgo.FetchMinBytes),
		maxBytes:          value[int32](cl, kgo.FetchMaxBytes),
		maxPartBytes:      value[int32](cl, kgo.FetchMaxPartitionBytes),
		maxConcurrent:     value[int](cl, kgo.MaxConcurrentFetches),
		preferLag:         value[kgo.PreferLagFn](cl, kgo.ConsumePreferringLagFn),
		noSessions:        value[bool](cl, kgo.DisableFetchSessions),
		rack:              value[string](cl, kgo.Rack),
		recheck:           value[time.Duration](cl, kgo.RecheckPreferredReplicaInterval),
		maxDecompressed:   value[int](cl, kgo.MaxDecompressBatchBytes),
		pools:             value[[]kgo.Pool](cl, kgo.WithPools),
		allHooks:          value[[]kgo.Hook](cl, kgo.WithHooks)[1:], // without the probe
		metadataMaxAge:    value[time.Duration](cl, kgo.MetadataMaxAge),
		missingAfter:      value[time.Duration](cl, kgo.ConsiderMissingTopicDeletedAfter),
		autoCreate:        value[bool](cl, kgo.AllowAutoTopicCreation),
		backoff:           value[func(int) time.Duration](cl, kgo.RetryBackoffFn),
		requestTimeout:    value[time.Duration](cl, kgo.RequestTimeoutOverhead),
		logger:            value[kgo.Logger](cl, kgo.WithLogger),
	}
	if d := value[kgo.Decompressor](cl, kgo.WithDecompressor); d != nil && reflect.TypeOf(d) != reflect.TypeOf(kgo.DefaultDecompressor()) {
		c.decompressor = d
	}
	c.refused = append(refusedOptions(cl), refusedCallbacks(cl)...)
	return c
}

// refusedOptions names the options that are set and that this consumer cannot
// honour, each with what to do instead. Ignoring one in silence would change
// what a service relies on.
func refusedOptions(cl *kgo.Client) []string {
	var names []string
	refuse := func(set bool, why string) {
		if set {
			names = append(names, why)
		}
	}
	share := value[string](cl, kgo.ShareGroup) != "" // the options for it alone are refused by kgo
	refuse(share, "ShareGroup: share groups have no read position to filter for; use kgo itself")
	refuse(share && value[int32](cl, kgo.ShareMaxRecords) != -1, "ShareMaxRecords: use kgo itself for share groups")
	refuse(value[bool](cl, kgo.ShareMaxRecordsStrict), "ShareMaxRecordsStrict: use kgo itself for share groups")
	refuse(value[func(*kgo.Client, kgo.ShareAckResults)](cl, kgo.ShareAckCallback) != nil, "ShareAckCallback: use kgo itself for share groups")
	return names
}

// compile checks the configuration as a whole and prepares patterns.
func (c *config) compile() error {
	if len(c.refused) > 0 {
		return fmt.Errorf("options that this consumer cannot honour: %s", strings.Join(c.refused, "; "))
	}
	if err := c.checkCallbacks(); err != nil {
		return err
	}
	if !c.regex || c.group != "" { // a group's patterns are kgo's to match
		return nil
	}
	var err error
	if c.include, err = compileAll(c.topics); err != nil {
		return fmt.Errorf("ConsumeTopics: %w", err)
	}
	if c.exclude, err = compileAll(c.excluded); err != nil {
		return fmt.Errorf("ConsumeExcludeTopics: %w", err)
	}
	return nil
}

func compileAll(patterns []string) ([]*regexp.Regexp, error) {
	all := make([]*regexp.Regexp, 0, len(patterns))
	for _, p := range patterns {
		re, err := regexp.Compile(p)
		if err != nil {
			return nil, err
		}
		all = append(all, re)
	}
	return all, nil
}

// matches reports whether a pattern subscription includes the topic.
func (c *config) matches(topic string) bool {
	return anyMatch(c.include, topic) && !anyMatch(c.exclude, topic)
}

func anyMatch(res []*regexp.Regexp, s string) bool {
	for _, re := range res {
		if re.MatchString(s) {
			return true
		}
	}
	return false
}

// refusedCallbacks names the callbacks given by kgo's own options.
func refusedCallbacks(cl *kgo.Client) (names []string) {
	type (
		partitionsFn = func(context.Context, *kgo.Client, map[string][]int32)
		blockedFn    = func(context.Context, *kgo.Client)
		fetchedFn    = func(context.Context, *kgo.Client, *kmsg.OffsetFetchResponse) error
		commitFn     = func(*kgo.Client, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error)
	)
	for _, o := range []struct {
		name string
		set  bool
	}{
		{"OnPartitionsAssigned", value[partitionsFn](cl, kgo.OnPartitionsAssigned) != nil},
		{"OnPartitionsRevoked", value[partitionsFn](cl, kgo.OnPartitionsRevoked) != nil},
		{"OnPartitionsLost", value[partitionsFn](cl, kgo.OnPartitionsLost) != nil},
		{"OnPartitionsCallbackBlocked", value[blockedFn](cl, kgo.OnPartitionsCallbackBlocked) != nil},
		{"OnOffsetsFetched", value[fetchedFn](cl, kgo.OnOffsetsFetched) != nil},
		{"AutoCommitCallback", value[commitFn](cl, kgo.AutoCommitCallback) != nil},
	} {
		if o.set {
			names = append(names, fmt.Sprintf(
				"%s: its function gets a kgo.Client, which knows nothing of positions and commits here; use rcconsumer.%[1]s", o.name))
		}
	}
	return names
}

// checkCallbacks refuses callbacks that would never be called: those for which
// kgo does so too.
func (c *config) checkCallbacks() error {
	if c.group != "" {
		return nil
	}
	if c.assigned != nil || c.revoked != nil || c.lost != nil {
		return errors.New("invalid group callback options OnPartitionsAssigned, OnPartitionsRevoked or OnPartitionsLost specified when a group was not specified")
	}
	if c.committed != nil {
		return errors.New("invalid autocommit option AutoCommitCallback specified when a group was not specified")
	}
	if c.maxPollInterval > 0 {
		return errors.New("invalid option MaxPollInterval specified when a group was not specified")
	}
	return nil
}

// innerOptions are the options that the client underneath gets: the user's,
// where need be with the hooks in a wrapping that keeps OnPollStart to itself.
func (c *config) innerOptions() []kgo.Opt {
	if c.group == "" || !implements[kgo.HookPollStart](c.kgoHooks) {
		return c.theirs
	}
	opts := make([]kgo.Opt, 0, len(c.theirs))
	for _, opt := range c.theirs {
		if !setsHooks(opt) { // hooks add up: they cannot be taken back
			opts = append(opts, opt)
		}
	}
	return append(opts, kgo.WithHooks(quietHooks(c.kgoHooks)...))
}

// sortHooks tells hooks of ours and of kgo apart; some are both.
func (c *config) sortHooks() {
	for i, h := range c.allHooks {
		if theirs, ok := h.(carrier); ok {
			h = theirs.hook
			c.allHooks[i] = h
		} else {
			c.kgoHooks = append(c.kgoHooks, h)
		}
		if isHook(h) {
			c.hooks = append(c.hooks, h)
		}
	}
}
