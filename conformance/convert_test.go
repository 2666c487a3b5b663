package conformance

import (
	"context"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

func TestConstantsMatchHarness(t *testing.T) {
	require.EqualValues(t, Must, harness.Must)
	require.EqualValues(t, Live, harness.Live)
	require.EqualValues(t, Should, harness.Should)
	require.EqualValues(t, Info, harness.Info)
	require.EqualValues(t, Pass, harness.Pass)
	require.EqualValues(t, Fail, harness.Fail)
	require.EqualValues(t, Warn, harness.Warn)
	require.EqualValues(t, Skip, harness.Skip)
	require.EqualValues(t, Inconclusive, harness.Inconclusive)
	require.EqualValues(t, Smoke, harness.Smoke)
	require.EqualValues(t, Standard, harness.Standard)
	require.EqualValues(t, Extended, harness.Extended)
	require.EqualValues(t, Destructive, harness.Destructive)
	require.EqualValues(t, Soak, harness.Soak)
	require.EqualValues(t, HarmRecords, harness.HarmRecords)
	require.EqualValues(t, HarmStall, harness.HarmStall)
	require.EqualValues(t, HarmOther, harness.HarmOther)
	require.EqualValues(t, OfCluster, harness.OfCluster)
	require.EqualValues(t, OfChecker, harness.OfChecker)
	require.Equal(t, ReasonAbsent, harness.ReasonAbsent)
	require.Equal(t, ReasonNotAuthorized, harness.ReasonNotAuthorized)
	require.Equal(t, ReasonRefused, harness.ReasonRefused)
	require.Equal(t, ReasonFewBrokers, harness.ReasonFewBrokers)
	require.Equal(t, ReasonNoFollower, harness.ReasonNoFollower)
	require.Equal(t, ReasonNoHook, harness.ReasonNoHook)
	require.Equal(t, ReasonNoAdmin, harness.ReasonNoAdmin)
	require.Equal(t, ReasonNoLevel, harness.ReasonNoLevel)
	require.Equal(t, ReasonProfile, harness.ReasonProfile)
	require.Equal(t, ReasonNoClient, harness.ReasonNoClient)
	require.Equal(t, ReasonMaxTime, harness.ReasonMaxTime)
	require.Equal(t, ReasonFailFast, harness.ReasonFailFast)
	require.Equal(t, ReasonNoShareGroups, harness.ReasonNoShareGroups)
	require.Equal(t, ReasonNoTiering, harness.ReasonNoTiering)
	require.Equal(t, ReasonOneLogDir, harness.ReasonOneLogDir)
	require.Equal(t, ReasonNoMarkers, harness.ReasonNoMarkers)
	require.Equal(t, CauseUnavailable, harness.CauseUnavailable)
	require.Equal(t, CauseTimeLimit, harness.CauseTimeLimit)
	require.Equal(t, CauseInterrupted, harness.CauseInterrupted)
	require.Equal(t, CausePrecondition, harness.CausePrecondition)
	require.Equal(t, CauseUnconfirmed, harness.CauseUnconfirmed)
	require.Equal(t, CauseClient, harness.CauseClient)
	require.Equal(t, CauseChecker, harness.CauseChecker)
	require.Equal(t, CauseStepFailed, harness.CauseStepFailed)
	require.Equal(t, SharedPartitions, harness.SharedPartitions)
}

func TestConversionsSetEveryField(t *testing.T) {
	result := newResult(harness.Result{
		ID: "x", Name: "x", Class: harness.Must, Outcome: harness.Fail, Reason: "x", Detail: "x", Cause: "x",
		Duration: 1, Levels: []string{"x"}, Facts: []string{"x"}, Flaky: true, TimedOut: true, Throttled: 1, Seed: 1,
		Made: &harness.Footprint{}, Logs: []*model.Log{{}}, Judged: map[string]int{},
		Findings: []harness.Finding{{
			Subject: "x", Outcome: harness.Fail, Harm: "x", Invariant: "x", Level: "x", Requirement: "x", Consequence: "x",
			Expected: "x", Observed: "x", Topic: "x", Partition: 1, Offset: 1, Log: "x", Repeated: 1,
			Exchanges: []string{"x"}, Bytes: []byte{1}, Fetches: []*model.FetchObservation{{}}, Ends: &model.EndOffsets{},
		}},
	})
	options := Config{
		Options: []kgo.Opt{}, Clients: []Client{&fakeConsumer{}}, Seed: 1, MaxTime: 1, TopicConfig: map[string]string{},
		Keep: true, AllowAdmin: true, ReuseTopics: true, assertionsOnly: true, failFast: true,
		Hook: func(context.Context, string, int32) error { return nil },
	}.withDefaults().harnessOptions()
	for _, v := range []reflect.Value{
		reflect.ValueOf(result), reflect.ValueOf(result.Findings[0]), reflect.ValueOf(options), reflect.ValueOf(*Find("C-01")),
	} {
		for field, value := range v.Fields() {
			require.False(t, value.IsZero(), "%s.%s is not set", v.Type(), field.Name)
		}
	}
}
