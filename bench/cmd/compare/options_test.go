package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/bench/internal/result"
)

func TestExplicitFlagsOverrideQuick(t *testing.T) {
	o, err := parseOptions(strings.Fields("-rounds 3 -quick -workloads lz4 -clients kgo,kcat"))
	require.NoError(t, err)
	require.Equal(t, 3, o.rounds)
	require.Equal(t, []int{0}, o.heaps)
	require.Len(t, o.peers, 1)
}

func TestLargeHeapComesFirst(t *testing.T) {
	o, err := parseOptions(strings.Fields("-workloads tcp2,catchup0,tail6"))
	require.NoError(t, err)
	for i, want := range [][]int{{0}, {100, 0}, {100}} {
		require.Equal(t, want, o.workloads[i].Heaps(o.heaps))
	}
}

func TestInvalidOptions(t *testing.T) {
	for _, args := range []string{"-workloads x", "-clients x", "-heaps -1", "-rounds 0", "-scale 0", "x", "-workloads lz4 -clients kcat"} {
		_, err := parseOptions(strings.Fields(args))
		require.Error(t, err, args)
	}
}

func TestWidestTailRunsOnlyIfNamed(t *testing.T) {
	o, err := parseOptions(nil)
	require.NoError(t, err)
	for _, w := range o.workloads {
		require.LessOrEqual(t, w.Shape.Partitions, int32(1000))
	}
	o, err = parseOptions(strings.Fields("-workloads tail10000"))
	require.NoError(t, err)
	require.Len(t, o.workloads, 1)
	require.Len(t, o.peers, 3)
}

func TestBusyHandlerRunsOnlyWithClientsThatPoll(t *testing.T) {
	o, err := parseOptions(strings.Fields("-workloads tail6-busy10"))
	require.NoError(t, err)
	var names []string
	for _, p := range o.peers {
		names = append(names, p.Name)
	}
	require.Equal(t, []string{"rc", "rc-reuse", "kgo"}, names)
}

func TestCatchUpParts(t *testing.T) {
	o, err := parseOptions(strings.Fields("-workloads catchup100,slow -clients rc,kgo,kgo-tuned,sarama"))
	require.NoError(t, err)
	c := comparison{options: o}
	for i, want := range []map[string]int64{
		{"rc": 200_000, "kgo": 40_000, "kgo-tuned": 200_000, "sarama": 16_000},
		{"rc": 40_000, "kgo": 40_000, "sarama": 40_000},
	} {
		got := map[string]int64{}
		for _, e := range c.entries(o.workloads[i]) {
			got[e.peer.Name] = e.want.Records
		}
		require.Equal(t, want, got)
	}
}

func TestLinkRowsReadWholeTopicsSizedForTheClient(t *testing.T) {
	o, err := parseOptions(strings.Fields("-workloads tcp20x12,autotuned20 -clients rc,kgo,kgo-tuned"))
	require.NoError(t, err)
	for i, want := range [][]int{{240_000, 24_000, 24_000}, {480_000, 120_000, 480_000}} {
		for j, p := range o.peers {
			require.Equal(t, want[j], p.Shape(o.workloads[i]).Records)
			require.Equal(t, p.Shape(o.workloads[i]), p.Reads(o.workloads[i]))
		}
	}
}

func TestRenderKeepsOnlyWhatIsNamed(t *testing.T) {
	file := func() result.File {
		return result.File{Txns: []result.Txn{{Client: "rc"}}, Rows: []result.Row{
			{Name: "tail10000"},
			{Name: "outbox", Cells: []result.Cell{{Client: "floor"}, {Client: "rc"}}},
		}}
	}
	o, err := parseOptions(strings.Fields("-render compare.json"))
	require.NoError(t, err)
	require.Equal(t, file(), o.selected(file()))
	o, err = parseOptions(strings.Fields("-render compare.json -workloads outbox -clients rc,kgo"))
	require.NoError(t, err)
	got := o.selected(file())
	require.Equal(t, []result.Row{{Name: "outbox", Cells: []result.Cell{{Client: "rc"}}}}, got.Rows)
	require.Empty(t, got.Txns)
}
