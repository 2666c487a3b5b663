package rckgo_test

import (
	"context"
	"crypto/tls"
	"iter"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/rckgo"
)

// handling describes how the consumer treats a kgo option.
type handling string

const (
	honoured  handling = "read by the consumer"
	leftToKgo handling = "passed to the underlying kgo client"
	refused   handling = "rejected by New"
	replaced  handling = "rejected by New in favour of an rcconsumer option"
)

// option is a test case for a kgo option with a non-default value.
type option struct {
	handling
	opt kgo.Opt

	requires    []kgo.Opt // options that opt depends on
	hint        string    // alternative that the error must suggest, if opt is rejected
	replacement kgo.Opt   // rckgo equivalent, if opt is replaced
}

// consumerOptions classifies the consumer and group options. If only some values
// of an option are rejected, they need a second entry keyed "Name(value)".
var consumerOptions = map[string]option{
	"ConsumeTopics":                   {honoured, kgo.ConsumeTopics("t"), nil, "", nil},
	"ConsumeRegex":                    {honoured, kgo.ConsumeRegex(), nil, "", nil},
	"ConsumeExcludeTopics":            {honoured, kgo.ConsumeExcludeTopics("t"), []kgo.Opt{kgo.ConsumeRegex()}, "", nil},
	"ConsumePartitions":               {honoured, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"t": {0: kgo.NewOffset()}}), nil, "", nil},
	"ConsumeStartOffset":              {honoured, kgo.ConsumeStartOffset(kgo.NewOffset().At(3)), nil, "", nil},
	"ConsumeResetOffset":              {honoured, kgo.ConsumeResetOffset(kgo.NewOffset().At(3)), nil, "", nil},
	"FetchIsolationLevel":             {honoured, kgo.FetchIsolationLevel(kgo.ReadUncommitted()), nil, "", nil},
	"FetchMaxWait":                    {honoured, kgo.FetchMaxWait(3 * time.Second), nil, "", nil},
	"FetchMinBytes":                   {honoured, kgo.FetchMinBytes(3), nil, "", nil},
	"FetchMaxBytes":                   {honoured, kgo.FetchMaxBytes(3333), nil, "", nil},
	"FetchMaxPartitionBytes":          {honoured, kgo.FetchMaxPartitionBytes(3333), nil, "", nil},
	"KeepControlRecords":              {honoured, kgo.KeepControlRecords(), nil, "", nil},
	"KeepRetryableFetchErrors":        {honoured, kgo.KeepRetryableFetchErrors(), nil, "", nil},
	"DisableFetchCRCValidation":       {honoured, kgo.DisableFetchCRCValidation(), nil, "", nil},
	"DisableFetchSessions":            {honoured, kgo.DisableFetchSessions(), nil, "", nil},
	"MaxConcurrentFetches":            {honoured, kgo.MaxConcurrentFetches(3), nil, "", nil},
	"Rack":                            {honoured, kgo.Rack("r"), nil, "", nil},
	"RecheckPreferredReplicaInterval": {honoured, kgo.RecheckPreferredReplicaInterval(3 * time.Minute), nil, "", nil},
	"WithDecompressor":                {honoured, kgo.WithDecompressor(nopDecompressor{}), nil, "", nil},
	"BalanceRacks":                    {leftToKgo, kgo.BalanceRacks(), []kgo.Opt{kgo.Rack("r")}, "", nil},
	"ConsumePreferringLagFn":          {honoured, kgo.ConsumePreferringLagFn(kgo.PreferLagAt(3)), nil, "", nil},

	"ConsumerGroup":             {honoured, kgo.ConsumerGroup("g"), nil, "", nil},
	"AdjustFetchOffsetsFn":      {honoured, kgo.AdjustFetchOffsetsFn(adjust), inGroup, "", nil},
	"AutoCommitInterval":        {honoured, kgo.AutoCommitInterval(3 * time.Second), inGroup, "", nil},
	"AutoCommitMarks":           {honoured, kgo.AutoCommitMarks(), inGroup, "", nil},
	"BlockRebalanceOnPoll":      {honoured, kgo.BlockRebalanceOnPoll(), inGroup, "", nil},
	"DisableAutoCommit":         {honoured, kgo.DisableAutoCommit(), inGroup, "", nil},
	"GreedyAutoCommit":          {honoured, kgo.GreedyAutoCommit(), inGroup, "", nil},
	"RebalanceTimeout":          {honoured, kgo.RebalanceTimeout(3 * time.Second), inGroup, "", nil},
	"Balancers":                 {leftToKgo, kgo.Balancers(kgo.RangeBalancer()), inGroup, "", nil},
	"GroupProtocol":             {leftToKgo, kgo.GroupProtocol("p"), inGroup, "", nil},
	"HeartbeatInterval":         {honoured, kgo.HeartbeatInterval(time.Second), inGroup, "", nil},
	"InstanceID":                {honoured, kgo.InstanceID("i"), inGroup, "", nil},
	"RequireStableFetchOffsets": {leftToKgo, kgo.RequireStableFetchOffsets(), inGroup, "", nil}, //nolint:staticcheck // deprecated options must be classified too
	"ServerSideBalancer":        {leftToKgo, kgo.ServerSideBalancer(), inGroup, "", nil},
	"SessionTimeout":            {honoured, kgo.SessionTimeout(33 * time.Second), inGroup, "", nil},

	"OnPartitionsAssigned":        {replaced, kgo.OnPartitionsAssigned(partitions[*kgo.Client]), inGroup, useRcconsumer, rckgo.OnPartitionsAssigned(partitions[*rckgo.Client])},
	"OnPartitionsRevoked":         {replaced, kgo.OnPartitionsRevoked(partitions[*kgo.Client]), inGroup, useRcconsumer, rckgo.OnPartitionsRevoked(partitions[*rckgo.Client])},
	"OnPartitionsLost":            {replaced, kgo.OnPartitionsLost(partitions[*kgo.Client]), inGroup, useRcconsumer, rckgo.OnPartitionsLost(partitions[*rckgo.Client])},
	"OnPartitionsCallbackBlocked": {replaced, kgo.OnPartitionsCallbackBlocked(blocked[*kgo.Client]), inGroup, useRcconsumer, rckgo.OnPartitionsCallbackBlocked(blocked[*rckgo.Client])},
	"OnOffsetsFetched":            {replaced, kgo.OnOffsetsFetched(fetched[*kgo.Client]), inGroup, useRcconsumer, rckgo.OnOffsetsFetched(fetched[*rckgo.Client])},
	"AutoCommitCallback":          {replaced, kgo.AutoCommitCallback(autoCommitted[*kgo.Client]), inGroup, useRcconsumer, rckgo.AutoCommitCallback(autoCommitted[*rckgo.Client])},

	"ShareGroup":            {refused, kgo.ShareGroup("g"), nil, "use kgo.Client", nil},
	"ShareMaxRecords":       {refused, kgo.ShareMaxRecords(3), inShareGroup, "use kgo.Client", nil},
	"ShareMaxRecordsStrict": {refused, kgo.ShareMaxRecordsStrict(), inShareGroup, "use kgo.Client", nil},
	"ShareAckCallback":      {refused, rckgo.ShareAckCallback(func(*rckgo.Client, kgo.ShareAckResults) {}), inShareGroup, "use kgo.Client", nil},
}

var (
	inGroup      = []kgo.Opt{kgo.ConsumerGroup("g")}
	inShareGroup = []kgo.Opt{kgo.ShareGroup("g")}
)

const useRcconsumer = "use rcconsumer."

func adjust(_ context.Context, o map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	return o, nil
}

func partitions[C any](context.Context, C, map[string][]int32)                             {}
func blocked[C any](context.Context, C)                                                    {}
func fetched[C any](context.Context, C, *kmsg.OffsetFetchResponse) error                   { return nil }
func autoCommitted[C any](C, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error) {}

// nopDecompressor is a custom decompressor that returns its input.
type nopDecompressor struct{}

func (nopDecompressor) Decompress(src []byte, _ kgo.CompressionCodecType) ([]byte, error) {
	return src, nil
}

// clientOptions classifies the options for clients and producers.
var clientOptions = map[string]option{
	"AllowAutoTopicCreation":           {honoured, kgo.AllowAutoTopicCreation(), nil, "", nil},
	"ConsiderMissingTopicDeletedAfter": {honoured, kgo.ConsiderMissingTopicDeletedAfter(3 * time.Second), nil, "", nil},
	"MaxDecompressBatchBytes":          {honoured, kgo.MaxDecompressBatchBytes(3333), nil, "", nil},
	"MetadataMaxAge":                   {honoured, kgo.MetadataMaxAge(3 * time.Minute), nil, "", nil},
	"RequestTimeoutOverhead":           {honoured, kgo.RequestTimeoutOverhead(3 * time.Second), nil, "", nil},
	"RetryBackoffFn":                   {honoured, kgo.RetryBackoffFn(func(int) time.Duration { return 3 }), nil, "", nil},
	"WithLogger":                       {honoured, kgo.WithLogger(kgo.BasicLogger(nil, kgo.LogLevelNone, nil)), nil, "", nil},
	"WithPools":                        {honoured, kgo.WithPools(nopPool{}), nil, "", nil},
	"WithHooks":                        {honoured, rckgo.WithHooks(nopHook{}), nil, "", nil},
	"TransactionalID":                  {honoured, kgo.TransactionalID("x"), nil, "", nil}, // disables auto-commit

	"AlwaysRetryEOF":                {leftToKgo, kgo.AlwaysRetryEOF(), nil, "", nil},
	"BrokerMaxReadBytes":            {leftToKgo, kgo.BrokerMaxReadBytes(333 << 20), nil, "", nil},
	"BrokerMaxWriteBytes":           {leftToKgo, kgo.BrokerMaxWriteBytes(333 << 20), nil, "", nil},
	"ClientID":                      {leftToKgo, kgo.ClientID("c"), nil, "", nil},
	"ConcurrentTransactionsBackoff": {leftToKgo, kgo.ConcurrentTransactionsBackoff(3 * time.Second), nil, "", nil},
	"ConnIdleTimeout":               {leftToKgo, kgo.ConnIdleTimeout(3 * time.Second), nil, "", nil},
	"DialTLS":                       {leftToKgo, kgo.DialTLS(), nil, "", nil},
	"DialTLSConfig":                 {leftToKgo, kgo.DialTLSConfig(&tls.Config{ServerName: "s", MinVersion: tls.VersionTLS13}), nil, "", nil},
	"DialTimeout":                   {leftToKgo, kgo.DialTimeout(3 * time.Second), nil, "", nil},
	"Dialer":                        {leftToKgo, kgo.Dialer(dial), nil, "", nil},
	"DisableClientMetrics":          {leftToKgo, kgo.DisableClientMetrics(), nil, "", nil},
	"MaxVersions":                   {leftToKgo, kgo.MaxVersions(kversion.V3_0_0()), nil, "", nil},
	"MetadataMinAge":                {leftToKgo, kgo.MetadataMinAge(3 * time.Second), nil, "", nil},
	"MinVersions":                   {leftToKgo, kgo.MinVersions(kversion.V3_0_0()), nil, "", nil},
	"OnRebootstrapRequired":         {leftToKgo, kgo.OnRebootstrapRequired(func() ([]string, error) { return nil, nil }), nil, "", nil},
	"RequestRetries":                {leftToKgo, kgo.RequestRetries(3), nil, "", nil},
	"RetryTimeout":                  {leftToKgo, kgo.RetryTimeout(3 * time.Second), nil, "", nil},
	"RetryTimeoutFn":                {leftToKgo, kgo.RetryTimeoutFn(func(int16) time.Duration { return 3 }), nil, "", nil},
	"SASL":                          {leftToKgo, kgo.SASL(plain.Auth{User: "u", Pass: "p"}.AsMechanism()), nil, "", nil},
	"SeedBrokers":                   {leftToKgo, kgo.SeedBrokers("127.0.0.1:2"), nil, "", nil},
	"SoftwareNameAndVersion":        {leftToKgo, kgo.SoftwareNameAndVersion("n", "1"), nil, "", nil},
	"UserMetricsFn":                 {leftToKgo, kgo.UserMetricsFn(func() iter.Seq[kgo.Metric] { return nil }), nil, "", nil},
	"WithContext":                   {leftToKgo, kgo.WithContext(context.WithValue(context.Background(), nopPool{}, 3)), nil, "", nil},

	"AllowIdempotentProduceCancellation":  {leftToKgo, kgo.AllowIdempotentProduceCancellation(), nil, "", nil},
	"DefaultProduceTopic":                 {leftToKgo, kgo.DefaultProduceTopic("t"), nil, "", nil},
	"DefaultProduceTopicAlways":           {leftToKgo, kgo.DefaultProduceTopicAlways(), []kgo.Opt{kgo.DefaultProduceTopic("t")}, "", nil},
	"DisableIdempotentWrite":              {leftToKgo, kgo.DisableIdempotentWrite(), nil, "", nil},
	"ManualFlushing":                      {leftToKgo, kgo.ManualFlushing(), nil, "", nil},
	"MaxBufferedBytes":                    {leftToKgo, kgo.MaxBufferedBytes(3333), nil, "", nil},
	"MaxBufferedRecords":                  {leftToKgo, kgo.MaxBufferedRecords(3), nil, "", nil},
	"MaxProduceRequestsInflightPerBroker": {leftToKgo, kgo.MaxProduceRequestsInflightPerBroker(3), []kgo.Opt{kgo.DisableIdempotentWrite()}, "", nil},
	"ProduceRequestTimeout":               {leftToKgo, kgo.ProduceRequestTimeout(3 * time.Second), nil, "", nil},
	"ProducerBatchCompression":            {leftToKgo, kgo.ProducerBatchCompression(kgo.NoCompression()), nil, "", nil},
	"ProducerBatchMaxBytes":               {leftToKgo, kgo.ProducerBatchMaxBytes(3333), nil, "", nil},
	"ProducerBatchMaxBytesFn":             {leftToKgo, kgo.ProducerBatchMaxBytesFn(func(string) int32 { return 3333 }), nil, "", nil},
	"ProducerLinger":                      {leftToKgo, kgo.ProducerLinger(3 * time.Second), nil, "", nil},
	"ProducerOnDataLossDetected":          {leftToKgo, kgo.ProducerOnDataLossDetected(func(string, int32) {}), nil, "", nil},
	"RackAwarePartitioning":               {leftToKgo, kgo.RackAwarePartitioning(), nil, "", nil},
	"RecordDeliveryTimeout":               {leftToKgo, kgo.RecordDeliveryTimeout(3 * time.Second), nil, "", nil},
	"RecordPartitioner":                   {leftToKgo, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), nil, "", nil},
	"RecordRetries":                       {leftToKgo, kgo.RecordRetries(3), nil, "", nil},
	"RequiredAcks":                        {leftToKgo, kgo.RequiredAcks(kgo.LeaderAck()), []kgo.Opt{kgo.DisableIdempotentWrite()}, "", nil},
	"StopProducerOnDataLossDetected":      {leftToKgo, kgo.StopProducerOnDataLossDetected(), nil, "", nil},
	"StreamingCompression":                {leftToKgo, kgo.StreamingCompression(), nil, "", nil},
	"TransactionTimeout":                  {leftToKgo, kgo.TransactionTimeout(3 * time.Second), nil, "", nil},
	"UnknownTopicRetries":                 {leftToKgo, kgo.UnknownTopicRetries(3), nil, "", nil},
	"WithCompressor":                      {leftToKgo, kgo.WithCompressor(nopCompressor{}), nil, "", nil},
}

func dial(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }

type nopPool struct{}

func (nopPool) GetRecords(int) []kgo.Record { return nil }
func (nopPool) PutRecords([]kgo.Record)     {}

type nopHook struct{}

func (nopHook) OnPollStart(context.Context) {}

type nopCompressor struct{ kgo.Compressor }
