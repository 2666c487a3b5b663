package partition

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/topicid"
	"example.com/readcommitted/rcconsumer/internal/txncommit"
)

// readOldTopic returns a member that has returned offsets 10 to 14 of the old topic.
func readOldTopic(t *testing.T) (*fixture, []*kgo.Record) {
	f := newMember(t, Config{})
	f.p.ObserveTopicID(oldID)
	f.fetch(data(10, 14))
	return f, f.take(5)
}

func TestRecordOfAnEarlierAssignment(t *testing.T) {
	for id, want := range map[topicid.ID]error{oldID: nil, newID: txncommit.ErrRecreated} {
		f, returned := readOldTopic(t)
		f = f.reassign(id, 12)
		copied := &kgo.Record{Topic: string([]byte("t")), Offset: 14}
		for _, r := range []*kgo.Record{returned[4], copied} {
			_, err := f.p.CommitForRecord(r)
			require.ErrorIs(t, err, want)
			require.Equal(t, want == nil, f.p.MarkRecord(r))
		}
		require.Equal(t, want == nil, f.p.MarkOffset(at(15)))
		for offset, old := range map[int64]bool{12: false, 13: true, 15: true, 16: false} {
			require.Equal(t, old && want != nil, f.p.IsOldOffset(offset), offset)
		}
	}
}

func TestOriginsRememberTheHighestPosition(t *testing.T) {
	f, _ := readOldTopic(t)
	f.p.Seek(at(11))
	f = f.reassign(oldID, 12)
	f.p.Close()
	origins := f.p.env.Origins
	for offset, want := range map[int64]topicid.ID{0: topicid.None, 1: oldID, 15: oldID, 16: topicid.None} {
		require.Equal(t, want, origins.Explain(f.p.Key(), offset), offset)
	}
	origins.Forget(map[string]bool{"other": true})
	require.Equal(t, 1, origins.Len())
	origins.Forget(map[string]bool{"t": true})
	require.Zero(t, origins.Len())
}

func TestOriginsAreBounded(t *testing.T) {
	var origins Origins
	var rs []*kgo.Record
	for i := range byte(maxOrigins + 1) {
		rs = append(rs, &kgo.Record{Topic: origins.topicName(Key{Topic: "t"}, topicid.ID{1, i}, false)})
	}
	_, first := origins.CommitOffset(rs[0])
	_, second := origins.CommitOffset(rs[1])
	require.Equal(t, []topicid.ID{topicid.None, {1, 1}}, []topicid.ID{first, second})
}

func TestOwnCommitForTheOldTopicIsRecognized(t *testing.T) {
	for name, closedFirst := range map[string]bool{"before the revocation": false, "after it": true} {
		t.Run(name, func(t *testing.T) {
			f, _ := readOldTopic(t)
			c, _ := f.p.SelectCommit(SelectReturned)
			if closedFirst {
				f.p.Close()
			}
			f.p.RecordCommit(c, c.At, new("member"))
			require.EqualValues(t, 15, f.p.Snapshot().Position.Committed)
			require.Equal(t, "member", *f.p.MetadataToKeep(15))
			if !closedFirst {
				f.reassign(newID, 3).p.Close()
			}
			isOld := func(id topicid.ID, metadata string) bool {
				return f.p.env.Origins.IsOldCommit(f.p.Key(), id, NewGroupCommit(c.At, &metadata))
			}
			require.Equal(t, []bool{true, false, false}, []bool{isOld(newID, "member"), isOld(oldID, "member"), isOld(newID, "other")})
		})
	}
}

// Records before a truncation keep their offsets. The others must not acknowledge the records that replace them.
func TestCommitOfATruncatedRecord(t *testing.T) {
	f, returned := readOldTopic(t)
	truncate := func(epoch int32, end int64) {
		f.p.SetLeader(testLeader, epoch)
		f.validate(EpochEnd{Epoch: 2, End: end})
		_, err := f.poll(1)
		require.ErrorAs(t, err, new(*kgo.ErrDataLoss))
		f.fetch(data(end, 19))
	}
	commits := func() (all []kgo.EpochOffset) {
		for _, r := range returned {
			c, err := f.p.CommitForRecord(r)
			require.NoError(t, err)
			all = append(all, c.At)
		}
		return all
	}
	truncate(4, 13)
	returned = append(returned[1:], f.take(5)[4])
	require.Equal(t, []kgo.EpochOffset{{Epoch: 3, Offset: 12}, {Epoch: 3, Offset: 13}, {Epoch: 2, Offset: 13}, {Epoch: 2, Offset: 13}, {Epoch: 3, Offset: 18}}, commits())
	truncate(5, 16)
	require.Equal(t, []kgo.EpochOffset{{Epoch: 2, Offset: 13}, {Epoch: 2, Offset: 16}}, commits()[3:])
	f.take(1)
	truncate(6, 11)
	require.Equal(t, slices.Repeat([]kgo.EpochOffset{{Epoch: 2, Offset: 11}}, 5), commits())
}

func TestHighestPerLog(t *testing.T) {
	first, second := strings.Clone("topic"), strings.Clone("topic")
	rs := []*kgo.Record{
		{Topic: first, Offset: 1},
		{Topic: first, Offset: 7},
		{Topic: first, Offset: 3},
		{Topic: second, Offset: 2},
		{Topic: second, Partition: 1},
	}
	require.Equal(t, []*kgo.Record{rs[1], rs[3], rs[4]}, slices.Collect(HighestPerLog(rs)))
	for r := range HighestPerLog(rs) {
		require.Same(t, rs[1], r)
		break
	}
}
