package kgovalue

import (
	"context"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl"
)

// DialFunc is the argument of kgo.Dialer.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

type (
	offsets      = map[string]map[int32]kgo.Offset
	partitionsFn = func(context.Context, *kgo.Client, map[string][]int32)
)

// The options of any client.
var (
	AllowAutoTopicCreation           = declare[bool]("AllowAutoTopicCreation")
	AlwaysRetryEOF                   = declare[bool]("AlwaysRetryEOF")
	BrokerMaxReadBytes               = declare[int32]("BrokerMaxReadBytes")
	BrokerMaxWriteBytes              = declare[int32]("BrokerMaxWriteBytes")
	ClientID                         = declare[string]("ClientID")
	ConcurrentTransactionsBackoff    = declare[time.Duration]("ConcurrentTransactionsBackoff")
	ConnIdleTimeout                  = declare[time.Duration]("ConnIdleTimeout")
	ConsiderMissingTopicDeletedAfter = declare[time.Duration]("ConsiderMissingTopicDeletedAfter")
	Dialer                           = declare[DialFunc]("Dialer")
	MaxDecompressBatchBytes          = declare[int]("MaxDecompressBatchBytes")
	MaxVersions                      = declare[*kversion.Versions]("MaxVersions")
	MetadataMaxAge                   = declare[time.Duration]("MetadataMaxAge")
	MetadataMinAge                   = declare[time.Duration]("MetadataMinAge")
	MinVersions                      = declare[*kversion.Versions]("MinVersions")
	RequestRetries                   = declare[int64]("RequestRetries")
	RequestTimeoutOverhead           = declare[time.Duration]("RequestTimeoutOverhead")
	RetryBackoffFn                   = declare[func(int) time.Duration]("RetryBackoffFn")
	RetryTimeoutFn                   = declare[func(int16) time.Duration]("RetryTimeoutFn")
	SASL                             = declare[[]sasl.Mechanism]("SASL")
	SeedBrokers                      = declare[[]string]("SeedBrokers")
	WithContext                      = declare[context.Context]("WithContext")
	WithHooks                        = declare[[]kgo.Hook]("WithHooks")
	WithLogger                       = declare[kgo.Logger]("WithLogger")
	WithPools                        = declare[[]kgo.Pool]("WithPools")
)

// The options of a producer.
var (
	DefaultProduceTopic       = declare[string]("DefaultProduceTopic")
	DefaultProduceTopicAlways = declare[bool]("DefaultProduceTopicAlways")
	ManualFlushing            = declare[bool]("ManualFlushing")
	MaxBufferedBytes          = declare[int64]("MaxBufferedBytes")
	MaxBufferedRecords        = declare[int64]("MaxBufferedRecords")
	ProducerBatchMaxBytes     = declare[int32]("ProducerBatchMaxBytes")
	ProducerBatchMaxBytesFn   = declare[func(string) int32]("ProducerBatchMaxBytesFn")
	RecordRetries             = declare[int64]("RecordRetries")
	RequiredAcks              = declare[kgo.Acks]("RequiredAcks")
	TransactionTimeout        = declare[time.Duration]("TransactionTimeout")
	TransactionalID           = declare[string]("TransactionalID")
	UnknownTopicRetries       = declare[int64]("UnknownTopicRetries")
)

// The options of a consumer.
var (
	ConsumeExcludeTopics            = declare[[]string]("ConsumeExcludeTopics")
	ConsumePartitions               = declare[offsets]("ConsumePartitions")
	ConsumePreferringLagFn          = declare[kgo.PreferLagFn]("ConsumePreferringLagFn")
	ConsumeRegex                    = declare[bool]("ConsumeRegex")
	ConsumeResetOffset              = declare[kgo.Offset]("ConsumeResetOffset")
	ConsumeStartOffset              = declare[kgo.Offset]("ConsumeStartOffset")
	ConsumeTopics                   = declare[[]string]("ConsumeTopics")
	DisableFetchCRCValidation       = declare[bool]("DisableFetchCRCValidation")
	DisableFetchSessions            = declare[bool]("DisableFetchSessions")
	FetchIsolationLevel             = declare[int8]("FetchIsolationLevel")
	FetchMaxBytes                   = declare[int32]("FetchMaxBytes")
	FetchMaxPartitionBytes          = declare[int32]("FetchMaxPartitionBytes")
	FetchMaxWait                    = declare[time.Duration]("FetchMaxWait")
	FetchMinBytes                   = declare[int32]("FetchMinBytes")
	KeepControlRecords              = declare[bool]("KeepControlRecords")
	KeepRetryableFetchErrors        = declare[bool]("KeepRetryableFetchErrors")
	MaxConcurrentFetches            = declare[int]("MaxConcurrentFetches")
	Rack                            = declare[string]("Rack")
	RecheckPreferredReplicaInterval = declare[time.Duration]("RecheckPreferredReplicaInterval")
	WithDecompressor                = declare[kgo.Decompressor]("WithDecompressor")
)

// The options of a group member.
var (
	AdjustFetchOffsetsFn = declare[func(context.Context, offsets) (offsets, error)]("AdjustFetchOffsetsFn")
	AutoCommitInterval   = declare[time.Duration]("AutoCommitInterval")
	AutoCommitMarks      = declare[bool]("AutoCommitMarks")
	Balancers            = declare[[]kgo.GroupBalancer]("Balancers")
	BlockRebalanceOnPoll = declare[bool]("BlockRebalanceOnPoll")
	ConsumerGroup        = declare[string]("ConsumerGroup")
	DisableAutoCommit    = declare[bool]("DisableAutoCommit")
	GreedyAutoCommit     = declare[bool]("GreedyAutoCommit")
	HeartbeatInterval    = declare[time.Duration]("HeartbeatInterval")
	InstanceID           = declare[string]("InstanceID")
	RebalanceTimeout     = declare[time.Duration]("RebalanceTimeout")
	SessionTimeout       = declare[time.Duration]("SessionTimeout")
)

// The options that a consumer refuses. Read the callbacks only from a kgo client: a consumer reports its own, of other types.
var (
	AutoCommitCallback          = declare[func(*kgo.Client, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error)]("AutoCommitCallback")
	OnOffsetsFetched            = declare[func(context.Context, *kgo.Client, *kmsg.OffsetFetchResponse) error]("OnOffsetsFetched")
	OnPartitionsAssigned        = declare[partitionsFn]("OnPartitionsAssigned")
	OnPartitionsCallbackBlocked = declare[func(context.Context, *kgo.Client)]("OnPartitionsCallbackBlocked")
	OnPartitionsLost            = declare[partitionsFn]("OnPartitionsLost")
	OnPartitionsRevoked         = declare[partitionsFn]("OnPartitionsRevoked")
	ShareAckCallback            = declare[func(*kgo.Client, kgo.ShareAckResults)]("ShareAckCallback")
	ShareGroup                  = declare[string]("ShareGroup")
	ShareMaxRecords             = declare[int32]("ShareMaxRecords")
	ShareMaxRecordsStrict       = declare[bool]("ShareMaxRecordsStrict")
)
