package broker

import (
	"context"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	configCleanupPolicy = "cleanup.policy"
	configRemoteStorage = "remote.storage.enable"
)

// Storage is the part of a topic's config that explains missing records.
type Storage struct{ Compacted, Tiered bool }

// DescribeStorage returns the storage of the topics whose configs could be read, which
// needs the DESCRIBE_CONFIGS ACL.
func DescribeStorage(ctx context.Context, to kmsg.Requestor, topics ...string) (map[string]Storage, error) {
	if len(topics) == 0 {
		return nil, nil
	}
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, topic := range slices.Compact(slices.Sorted(slices.Values(topics))) {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: topic,
			ConfigNames:  []string{configCleanupPolicy, configRemoteStorage},
		})
	}
	resp, err := req.RequestWith(ctx, to)
	if err != nil {
		return nil, err
	}
	storage := make(map[string]Storage)
	for _, r := range resp.Resources {
		values := make(map[string]string)
		for _, config := range r.Configs {
			if config.Value != nil {
				values[config.Name] = *config.Value
			}
		}
		if policy, ok := values[configCleanupPolicy]; ok && r.ErrorCode == 0 {
			storage[r.ResourceName] = Storage{
				Compacted: strings.Contains(policy, "compact"),
				Tiered:    strings.EqualFold(values[configRemoteStorage], "true"),
			}
		}
	}
	return storage, nil
}
