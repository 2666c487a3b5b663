package rckgo_test

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rckgo"
)

// methods classifies every method of *kgo.Client.
//
// Methods that poll, pause, seek, mark, commit, join or report positions must be
// reimplemented. The underlying kgo client does not fetch, so it would silently
// return wrong results. Share group methods are reimplemented to behave as kgo
// does without a share group.
var methods = map[string]methodClass{
	"AbortBufferedRecords":          forwarded,
	"AddConsumePartitions":          reimplemented,
	"AddConsumeTopics":              reimplemented,
	"AllowRebalance":                reimplemented,
	"BeginTransaction":              forwarded,
	"Broker":                        forwarded,
	"BufferedFetchBytes":            reimplemented,
	"BufferedFetchRecords":          reimplemented,
	"BufferedProduceBytes":          forwarded,
	"BufferedProduceRecords":        forwarded,
	"Close":                         reimplemented,
	"CloseAllowingRebalance":        reimplemented,
	"CommitMarkedOffsets":           reimplemented,
	"CommitOffsets":                 reimplemented,
	"CommitOffsetsSync":             reimplemented,
	"CommitRecords":                 reimplemented,
	"CommitUncommittedOffsets":      reimplemented,
	"CommittedOffsets":              reimplemented,
	"Context":                       forwarded,
	"DiscoveredBrokers":             forwarded,
	"EndAndBeginTransaction":        forwarded,
	"EndTransaction":                forwarded,
	"EnsureProduceConnectionIsOpen": forwarded,
	"Flush":                         forwarded,
	"FlushAcks":                     reimplemented,
	"ForceMetadataRefresh":          reimplemented,
	"ForceRebalance":                reimplemented,
	"GetConsumeTopics":              reimplemented,
	"GroupMetadata":                 reimplemented,
	"LeaveGroup":                    reimplemented,
	"LeaveGroupContext":             reimplemented,
	"MarkAcks":                      reimplemented,
	"MarkCommitOffsets":             reimplemented,
	"MarkCommitRecords":             reimplemented,
	"MarkedOffsets":                 reimplemented,
	"OptValue":                      reimplemented,
	"OptValues":                     reimplemented,
	"Opts":                          reimplemented,
	"PartitionLeader":               reimplemented,
	"PauseFetchPartitions":          reimplemented,
	"PauseFetchTopics":              reimplemented,
	"Ping":                          reimplemented,
	"PollFetches":                   reimplemented,
	"PollRecords":                   reimplemented,
	"Produce":                       forwarded,
	"ProduceSync":                   forwarded,
	"ProducerID":                    forwarded,
	"PurgeTopicsFromClient":         reimplemented,
	"PurgeTopicsFromConsuming":      reimplemented,
	"PurgeTopicsFromProducing":      forwarded,
	"RemoveConsumePartitions":       reimplemented,
	"Request":                       forwarded,
	"RequestCachedMetadata":         forwarded,
	"RequestSharded":                forwarded,
	"ResumeFetchPartitions":         reimplemented,
	"ResumeFetchTopics":             reimplemented,
	"SeedBrokers":                   forwarded,
	"SetOffsets":                    reimplemented,
	"TryProduce":                    forwarded,
	"UncommittedOffsets":            reimplemented,
	"UnsafeAbortBufferedRecords":    forwarded,
	"UpdateFetchMaxBytes":           reimplemented,
	"UpdateSeedBrokers":             forwarded,
}

// methodClass describes how the consumer provides a method of *kgo.Client.
type methodClass string

const (
	reimplemented methodClass = "implemented by the consumer"
	forwarded     methodClass = "forwarded to the underlying kgo client"
	throughKgo    methodClass = "available only through Kgo()" // no such method, so changing the import is enough
)

func TestEveryClientMethodIsClassified(t *testing.T) {
	upstream, dropIn := reflect.TypeFor[*kgo.Client](), reflect.TypeFor[*rckgo.Client]()
	seen := 0
	for m := range upstream.Methods() {
		seen++
		class, known := methods[m.Name]
		require.True(t, known, "%s is new in kgo; add it to methods", m.Name)
		method, has := dropIn.MethodByName(m.Name)
		require.Equal(t, class != throughKgo, has, "%s: %s", m.Name, class)
		if has {
			require.True(t, sameType(m.Type, method.Type), "%s: kgo has %v, rckgo has %v", m.Name, m.Type, method.Type)
		}
	}
	require.Len(t, methods, seen, "kgo has removed a classified method")
}

func TestTransactSessionHasEveryMethod(t *testing.T) {
	upstream, dropIn := reflect.ValueOf(new(kgo.GroupTransactSession)), reflect.ValueOf(new(rckgo.GroupTransactSession))
	for m := range upstream.Type().Methods() {
		method := dropIn.MethodByName(m.Name)
		require.True(t, method.IsValid() && sameType(upstream.Method(m.Index).Type(), method.Type()), m.Name)
	}
}

// sameType reports whether two types are identical after replacing *kgo.Client
// and *kgo.GroupTransactSession with those of rckgo.
func sameType(upstream, dropIn reflect.Type) bool {
	switch {
	case upstream == reflect.TypeFor[*kgo.Client]():
		return dropIn == reflect.TypeFor[*rckgo.Client]()
	case upstream == reflect.TypeFor[*kgo.GroupTransactSession]():
		return dropIn == reflect.TypeFor[*rckgo.GroupTransactSession]()
	case upstream.Kind() != reflect.Func || dropIn.Kind() != reflect.Func:
		return upstream == dropIn
	case upstream.IsVariadic() != dropIn.IsVariadic():
		return false
	}
	return sameTypes(upstream.NumIn(), dropIn.NumIn(), upstream.In, dropIn.In) && sameTypes(upstream.NumOut(), dropIn.NumOut(), upstream.Out, dropIn.Out)
}

func sameTypes(n, m int, upstream, dropIn func(int) reflect.Type) bool {
	if n != m {
		return false
	}
	for i := range n {
		if !sameType(upstream(i), dropIn(i)) {
			return false
		}
	}
	return true
}

func TestSameType(t *testing.T) {
	for _, test := range []struct {
		upstream, dropIn any
		same             bool
	}{
		{func(*kgo.Client) {}, func(*rckgo.Client) {}, true},
		{func(func(int, *kgo.Client) error) {}, func(func(int, *rckgo.Client) error) {}, true},
		{func() *kgo.Client { return nil }, func() *rckgo.Client { return nil }, true},
		{func(*kgo.Client) {}, func(*kgo.Client) {}, false},
		{func(int) {}, func(int64) {}, false},
		{func(int) {}, func(int, int) {}, false},
		{func([]int) {}, func(...int) {}, false},
		{func() error { return nil }, func() {}, false},
	} {
		require.Equal(t, test.same, sameType(reflect.TypeOf(test.upstream), reflect.TypeOf(test.dropIn)), "%T and %T", test.upstream, test.dropIn)
	}
}

func TestOverridesMatchKgoSignatures(t *testing.T) {
	for name, pair := range map[string][2]any{
		"NewClient":                   {kgo.NewClient, rckgo.NewClient},
		"AbortingFirstErrPromise":     {kgo.AbortingFirstErrPromise, rckgo.AbortingFirstErrPromise},
		"OnPartitionsAssigned":        {kgo.OnPartitionsAssigned, rckgo.OnPartitionsAssigned},
		"OnPartitionsRevoked":         {kgo.OnPartitionsRevoked, rckgo.OnPartitionsRevoked},
		"OnPartitionsLost":            {kgo.OnPartitionsLost, rckgo.OnPartitionsLost},
		"OnPartitionsCallbackBlocked": {kgo.OnPartitionsCallbackBlocked, rckgo.OnPartitionsCallbackBlocked},
		"OnOffsetsFetched":            {kgo.OnOffsetsFetched, rckgo.OnOffsetsFetched},
		"AutoCommitCallback":          {kgo.AutoCommitCallback, rckgo.AutoCommitCallback},
		"ShareAckCallback":            {kgo.ShareAckCallback, rckgo.ShareAckCallback},
		"WithHooks":                   {kgo.WithHooks, rckgo.WithHooks},
		"ValidateOpts":                {kgo.ValidateOpts, rckgo.ValidateOpts},
		"NewGroupTransactSession":     {kgo.NewGroupTransactSession, rckgo.NewGroupTransactSession},
	} {
		require.True(t, sameType(reflect.TypeOf(pair[0]), reflect.TypeOf(pair[1])), name)
	}
	for name, pair := range map[string][2]reflect.Type{
		"HookNewClient":    {reflect.TypeFor[kgo.HookNewClient](), reflect.TypeFor[rckgo.HookNewClient]()},
		"HookClientClosed": {reflect.TypeFor[kgo.HookClientClosed](), reflect.TypeFor[rckgo.HookClientClosed]()},
	} {
		require.Equal(t, pair[0].NumMethod(), pair[1].NumMethod(), name)
		for i := range pair[0].NumMethod() {
			require.Equal(t, pair[0].Method(i).Name, pair[1].Method(i).Name)
			require.True(t, sameType(pair[0].Method(i).Type, pair[1].Method(i).Type), name)
		}
	}
}

// OptValue identifies an option by its constructor, so both packages must export
// the same function.
func TestReexportsAreIdentical(t *testing.T) {
	require.Equal(t, reflect.ValueOf(kgo.FetchMaxWait).Pointer(), reflect.ValueOf(rckgo.FetchMaxWait).Pointer())
	require.Same(t, kgo.ErrClientClosed, rckgo.ErrClientClosed)
	require.IsType(t, kgo.AckAccept, rckgo.AckAccept)
}
