package cluster

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// ShareGroupSuffix ends the name of each share group of a run. Only those groups have configs.
const ShareGroupSuffix = "-share"

// GroupConfig names a config that a run may set on a share group.
type GroupConfig string

// The group configs.
const (
	ShareIsolation    GroupConfig = "share.isolation.level"
	ShareOffsetReset  GroupConfig = "share.auto.offset.reset"
	ShareLockDuration GroupConfig = "share.record.lock.duration.ms"
)

// AlterGroupConfigsRequest builds a request that sets the given configs of the groups, and
// deletes the other GroupConfigs.
func (f *Features) AlterGroupConfigsRequest(values map[GroupConfig]string, groups ...string) *kmsg.IncrementalAlterConfigsRequest {
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig}
	for _, name := range []GroupConfig{ShareIsolation, ShareOffsetReset, ShareLockDuration} {
		config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: string(name), Op: kmsg.IncrementalAlterConfigOpDelete}
		if value, ok := values[name]; ok {
			config.Op = kmsg.IncrementalAlterConfigOpSet
			config.Value = &value
		}
		resource.Configs = append(resource.Configs, config)
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Version = f.MaxVersion(kmsg.IncrementalAlterConfigs, 1)
	for _, group := range groups {
		resource.ResourceName = group
		req.Resources = append(req.Resources, resource)
	}
	return req
}

// deleteGroupConfigs is the deleteFunc for the configs of groups, which DeleteGroups leaves behind.
func (a *Admin) deleteGroupConfigs(ctx context.Context, lane string, groups []string) (map[string]int16, error) {
	e := a.client.Do(ctx, wire.Bootstrap, lane, a.features.AlterGroupConfigsRequest(nil, groups...))
	if e.Err != nil {
		return nil, e.Err
	}
	return configCodes(e.Response), nil
}

// configCodes returns the error code of each resource in an IncrementalAlterConfigs response,
// which may be nil.
func configCodes(resp kmsg.Response) map[string]int16 {
	codes := map[string]int16{}
	if resp, ok := resp.(*kmsg.IncrementalAlterConfigsResponse); ok {
		for _, r := range resp.Resources {
			codes[r.ResourceName] = r.ErrorCode
		}
	}
	return codes
}
