package protocol

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// reportedAPIs lists the APIs whose versions P-01 reports. They determine which
// scenarios can run.
var reportedAPIs = []kmsg.Key{
	kmsg.Produce, kmsg.Fetch, kmsg.ListOffsets, kmsg.OffsetFetch, kmsg.InitProducerID, kmsg.AddPartitionsToTxn,
	kmsg.AddOffsetsToTxn, kmsg.EndTxn, kmsg.WriteTxnMarkers, kmsg.TxnOffsetCommit, kmsg.DeleteRecords,
	kmsg.DescribeProducers, kmsg.DescribeTransactions, kmsg.ListTransactions,
}

// capabilities implements P-01.
func capabilities(t *harness.T) {
	f := t.Features()
	t.Precondition(len(f.Brokers) > 0, "no broker")
	t.Notef("%d brokers, transactions up to %s (transaction.version %d)", len(f.Brokers), harness.NewestTxnVersion(f), f.Versions.TransactionVersion())
	for _, key := range reportedAPIs {
		t.Notef("%s: %s", key.Name(), f.Versions.Describe(int16(key)))
	}
	noteBrokerConfigs(t)
}

// reportedConfigs lists the broker configs that constrain the scenarios.
var reportedConfigs = []string{
	"transaction.max.timeout.ms", "transaction.abort.timed.out.transaction.cleanup.interval.ms", "transactional.id.expiration.ms",
	"transaction.partition.verification.enable", "message.max.bytes", "log.segment.bytes", "replica.lag.time.max.ms",
}

// noteBrokerConfigs adds notes with the first broker's reportedConfigs, if they can be read.
func noteBrokerConfigs(t *harness.T) {
	if len(t.Features().Brokers) == 0 || !t.Features().Supports(kmsg.DescribeConfigs, 0) {
		t.Notef("cannot read broker configs: DescribeConfigs is not supported")
		return
	}
	broker := t.Features().Brokers[0]
	t.Controller() // loads the broker addresses
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version = t.APIVersion(kmsg.DescribeConfigs, harness.AnyVersion)
	resource := kmsg.NewDescribeConfigsRequestResource()
	resource.ResourceType = kmsg.ConfigResourceTypeBroker
	resource.ResourceName = fmt.Sprint(broker)
	req.Resources = append(req.Resources, resource)
	e := t.Do(broker, "admin", req)
	if e.Err != nil {
		t.Notef("cannot read broker configs: %v", e.Err)
		return
	}
	for _, r := range e.Response.(*kmsg.DescribeConfigsResponse).Resources {
		if r.ErrorCode != 0 {
			t.Notef("cannot read broker configs: %s", wire.ErrorName(r.ErrorCode))
		}
		for _, c := range r.Configs {
			if slices.Contains(reportedConfigs, c.Name) && c.Value != nil {
				t.Notef("%s=%s", c.Name, *c.Value)
			}
		}
	}
}

// newAPIVersions are the first ApiVersions versions of kgo and of the Java client.
var newAPIVersions = []int16{5, 4}

// versionFallback implements P-16.
func versionFallback(t *harness.T) {
	f := t.Features()
	t.Controller() // loads the broker addresses
	t.PreconditionMet()
	t.Notef("the brokers respond to ApiVersions v%d", f.Versions.RequestVersion)
	for _, version := range newAPIVersions {
		err := t.Client.TryAPIVersions(t.Context(), f.Brokers[0], f.ClusterID, version)
		if errors.Is(err, wire.ErrDisconnected) { // the broker may have been restarting
			err = t.Client.TryAPIVersions(t.Context(), f.Brokers[0], f.ClusterID, version)
		}
		if err != nil && !errors.Is(err, wire.ErrDisconnected) && !errors.Is(err, wire.ErrMalformed) {
			t.InconclusiveCausef(harness.CauseOfError(err), "ApiVersions v%d: %v", version, err)
		}
		t.Expect(err == nil, model.Partition{}, -1, fmt.Sprintf("ApiVersions v%d: a response, or UNSUPPORTED_VERSION in v0", version), fmt.Sprint(err))
	}
}

// versionSweep implements P-06.
func versionSweep(t *harness.T) {
	l := t.WriteInterleavedLog()
	w := t.NewProducer()
	open := w.Write(l.Partition, 1)
	if !t.TryWaitLSO(l.Partition, open) {
		t.Inconclusivef("the LSO of %s is not the first offset of the open transaction", l.Partition)
	}
	lso := t.LSO(l.Partition)
	log := t.ReadLog(l.Partition)
	for version := range sharedVersions(t, kmsg.Fetch, 4, t.MaxFetchVersion(l.Partition)) {
		sweepFetch(t, l, log, lso, open+1, version)
	}
	for version := range sharedVersions(t, kmsg.ListOffsets, 2, harness.AnyVersion) {
		sweepListOffsets(t, l.Partition, lso, open+1, version)
	}
	w.Commit()
}

// sweepListOffsets checks the earliest and latest offsets of the P-06 log with one
// ListOffsets version.
func sweepListOffsets(t *harness.T, p model.Partition, lso, high int64, version int16) {
	for _, want := range []struct {
		isolation       int8
		timestamp, want int64
	}{
		{model.ReadUncommitted, harness.LatestTimestamp, high},
		{model.ReadCommitted, harness.LatestTimestamp, lso},
		{model.ReadUncommitted, harness.EarliestTimestamp, 0},
		{model.ReadCommitted, harness.EarliestTimestamp, 0},
	} {
		got := listOffsetWithRetry(t, p, want.isolation, want.timestamp, version)
		ok := t.ExpectOffset(t.Case.Class, got.OK() && got.Offset == want.want, p, got.Offset,
			fmt.Sprintf("ListOffsets v%d, isolation level %d, timestamp %d: %d", version, want.isolation, want.timestamp, want.want), got.String())
		if !ok && !got.OK() {
			return // the remaining queries would fail the same way, slowly
		}
	}
}

// listOffsetWithRetry sends ListOffsets at the given version. It returns an error
// result only if that version fails on every attempt while the newest version
// succeeds. A transient error makes the scenario inconclusive.
func listOffsetWithRetry(t *harness.T, p model.Partition, isolation int8, timestamp int64, version int16) (a harness.ListOffsetsResult) {
	lastErr := ""
	for range harness.MaxLaggingFetches {
		a = t.TryListOffset(p, isolation, timestamp, version)
		if a.OK() {
			break
		}
		lastErr = a.String()
		t.ListOffset(p, isolation, timestamp)
		t.Sleep(wire.RetryBackoff, "an offset of "+p.String())
	}
	if a.OK() && lastErr != "" {
		t.Inconclusivef("ListOffsets for %s at v%d returned %s, then succeeded on retry", p, version, lastErr)
	}
	return a
}

// sharedVersions iterates over the versions of an API in the given inclusive
// range that the checker and all brokers support.
func sharedVersions(t *harness.T, key kmsg.Key, least, limit int16) func(func(int16) bool) {
	from := max(least, t.Features().Versions.Keys[int16(key)].Min)
	to := t.APIVersion(key, limit)
	return func(yield func(int16) bool) {
		for v := from; v <= to && yield(v); v++ {
		}
	}
}

// sweepFetch checks the P-06 log with one Fetch version.
func sweepFetch(t *harness.T, l harness.InterleavedLog, log *model.Log, lso, high int64, version int16) {
	how := fmt.Sprintf("Fetch v%d", version)
	all := t.FetchRange(l.Partition, 0, high, harness.FetchSpec{Isolation: model.ReadUncommitted, Version: version})
	t.WantBatches(log, high, model.ReadUncommitted, how, harness.BatchesOf(all))
	stable := t.FetchRange(l.Partition, 0, l.Log.End, harness.FetchSpec{Isolation: model.ReadCommitted, Version: version})
	t.WantBatches(log, l.Log.End, model.ReadCommitted, how, harness.BatchesOf(stable))
	for _, a := range stable {
		t.WantLSO(a, lso)
		t.WantHighWatermark(a, high)
		t.WantLogStartOffset(a, 0)
	}
	want := []model.AbortedTxn{l.Aborted}
	var got []model.AbortedTxn
	for _, a := range stable {
		got = append(got, log.NormalizeAborts(a.FetchObservation)...)
	}
	got = slices.Compact(got)
	if batchAt(harness.BatchesOf(stable), l.Aborted.FirstOffset) == nil && len(got) == 0 {
		want = nil // the broker filters out aborted batches
	}
	t.Expect(slices.Equal(got, want), l.Partition, l.Aborted.FirstOffset, how+": aborted "+model.FormatAbortedTxns(want), "aborted "+model.FormatAbortedTxns(got))
	t.WantOffsets(l.Partition, how+" at read_committed: delivered", deliveredOffsets(t, stable), l.Visible)
}
