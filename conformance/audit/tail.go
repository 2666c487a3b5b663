package audit

import (
	"context"
	"errors"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

const (
	// probesNeeded is the number of empty responses that confirm a compacted tail after
	// tiered storage was ruled out.
	probesNeeded = 2
	// checkInterval is the number of empty responses between checks that find no evidence.
	checkInterval = 8

	configCleanupPolicy = "cleanup.policy"
	configRemoteStorage = "remote.storage.enable"
)

var (
	errNoData = errors.New("the broker returns no data below the end offset; tiered storage may be slow or throttled")
	errLost   = errors.New("the broker returns no data below the end offset, although the topic is not tiered")
)

// emptySeries is a series of empty responses to one request.
type emptySeries struct {
	empties, probes int
	local           bool  // the broker would have returned any remaining record
	cause           error // to report without a proof
}

// explainEmpty returns nil if compaction has removed all records from the fetch offset
// to the high watermark. Tiered storage also sends empty responses, so they prove that
// only together with other evidence.
func (s *source) explainEmpty(ctx context.Context, series *emptySeries, r *response) error {
	if r.HighWatermark <= r.FetchOffset {
		return errNoData
	}
	if !series.local {
		if series.empties%checkInterval == 0 {
			series.local, series.cause = s.checkTail(ctx, r.FetchOffset)
		}
		series.empties++
		return series.cause
	}
	if series.probes++; series.probes < probesNeeded {
		return series.cause
	}
	if r.spec.isolation == model.ReadUncommitted {
		r.end, r.compactedTail = r.HighWatermark, true
		return nil
	}
	// The chunk had data here. Either the cleaner has run since, or the broker withholds it.
	if p, err := s.fetchOnce(ctx, fetchSpec{model.ReadUncommitted, r.FetchOffset, oneBatch}); err == nil && len(p.RecordBatches) == 0 {
		return errLogChanged
	}
	return series.cause
}

// checkTail decides from the topic config whether empty responses can be due to
// compaction. If the config may not be read, or the topic is both compacted and tiered,
// it compares the offset with the local log start offset.
func (s *source) checkTail(ctx context.Context, offset int64) (local bool, cause error) {
	configs := s.describeConfigs(ctx)
	policy, known := configs[configCleanupPolicy]
	compacted, tiered := strings.Contains(policy, "compact"), strings.EqualFold(configs[configRemoteStorage], "true")
	switch {
	case known && !tiered:
		return compacted, errLost
	case known && !compacted:
		return false, errNoData
	}
	start, err := s.listOffsetOnce(ctx, model.ReadUncommitted, earliestLocalTimestamp)
	return err == nil && start <= offset, errNoData
}

// describeConfigs returns the configs that explain missing records, if they can be read.
func (s *source) describeConfigs(ctx context.Context) map[string]string {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: s.window.Topic, ConfigNames: []string{configCleanupPolicy, configRemoteStorage},
	}}
	resp, err := req.RequestWith(ctx, s.client.Broker(int(s.leader)))
	if err != nil || len(resp.Resources) != 1 || resp.Resources[0].ErrorCode != 0 {
		return nil
	}
	configs := map[string]string{}
	for _, config := range resp.Resources[0].Configs {
		if config.Value != nil {
			configs[config.Name] = *config.Value
		}
	}
	return configs
}
