package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// creatingExchanges returns an exchange for each API that can create a resource.
// The responses carry the given error code.
func creatingExchanges(topic, id, group string, code int16, responded bool) []*wire.Exchange {
	create, created := kmsg.NewPtrCreateTopicsRequest(), kmsg.NewPtrCreateTopicsResponse()
	create.Topics = append(create.Topics, kmsg.CreateTopicsRequestTopic{Topic: topic})
	created.Topics = append(created.Topics, kmsg.CreateTopicsResponseTopic{Topic: topic, ErrorCode: code})
	metadataReq, metadataResp := kmsg.NewPtrMetadataRequest(), kmsg.NewPtrMetadataResponse()
	metadataReq.AllowAutoTopicCreation = true
	metadataReq.Topics = append(metadataReq.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	metadataResp.Topics = append(metadataResp.Topics, kmsg.MetadataResponseTopic{Topic: &topic, ErrorCode: code})
	init, inited := kmsg.NewPtrInitProducerIDRequest(), kmsg.NewPtrInitProducerIDResponse()
	init.TransactionalID = &id
	inited.ErrorCode = code
	join, joined := kmsg.NewPtrJoinGroupRequest(), kmsg.NewPtrJoinGroupResponse()
	join.Group = group + "-joined"
	joined.ErrorCode = code
	commit, committed := kmsg.NewPtrOffsetCommitRequest(), kmsg.NewPtrOffsetCommitResponse()
	commit.Group = group
	committed.Topics = append(committed.Topics, kmsg.OffsetCommitResponseTopic{Partitions: []kmsg.OffsetCommitResponseTopicPartition{{ErrorCode: code}}})
	inTxn, doneInTxn := kmsg.NewPtrTxnOffsetCommitRequest(), kmsg.NewPtrTxnOffsetCommitResponse()
	inTxn.Group = group + "-txn"
	doneInTxn.Topics = append(doneInTxn.Topics, kmsg.TxnOffsetCommitResponseTopic{Partitions: []kmsg.TxnOffsetCommitResponseTopicPartition{{ErrorCode: code}}})
	all := []*wire.Exchange{
		{Request: create, Response: created},
		{Request: metadataReq, Response: metadataResp},
		{Request: init, Response: inited},
		{Request: join, Response: joined},
		{Request: commit, Response: committed},
		{Request: inTxn, Response: doneInTxn},
	}
	for _, e := range all {
		e.Sent = time.Now()
		if !responded {
			e.Response = nil
			e.Err = wire.ErrTimeout
		}
	}
	return all
}

// Only a definite rejection proves that a request created nothing.
func TestObserveTracksPossiblyCreatedResources(t *testing.T) {
	for name, tt := range map[string]struct {
		code      int16
		responded bool
		unsent    bool
		prefix    string
		tracked   bool
	}{
		"created":          {responded: true, prefix: "rcconf-x-", tracked: true},
		"no response":      {prefix: "rcconf-x-", tracked: true},
		"ambiguous error":  {code: kerr.CoordinatorNotAvailable.Code, responded: true, prefix: "rcconf-x-", tracked: true},
		"rejected":         {code: kerr.TopicAuthorizationFailed.Code, responded: true, prefix: "rcconf-x-"},
		"never sent":       {unsent: true, prefix: "rcconf-x-"},
		"different prefix": {responded: true, prefix: "orders-"},
	} {
		t.Run(name, func(t *testing.T) {
			m := NewResources("rcconf-x-")
			for _, e := range creatingExchanges(tt.prefix+"t", tt.prefix+"i", tt.prefix+"g", tt.code, tt.responded) {
				if tt.unsent {
					e.Sent = time.Time{}
				}
				m.Observe(e)
			}
			ids, groups, topics := m.all()
			if !tt.tracked {
				require.Empty(t, append(append(ids, groups...), topics...))
				return
			}
			require.Equal(t, []string{tt.prefix + "t"}, topics)
			require.Equal(t, []string{tt.prefix + "i"}, ids)
			require.Equal(t, []string{tt.prefix + "g", tt.prefix + "g-joined", tt.prefix + "g-txn"}, groups)
		})
	}
}
