package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestExplicitFlagsOverrideQuick(t *testing.T) {
	o, err := parseOptions(strings.Fields("-rounds 3 -quick -workloads lz4 -clients kgo,kcat"))
	require.NoError(t, err)
	require.Equal(t, 3, o.rounds)
	require.Equal(t, []int{0}, o.heaps)
	require.Len(t, o.peers, 1)
}

func TestInvalidOptions(t *testing.T) {
	for _, args := range []string{"-workloads x", "-clients x", "-heaps -1", "-rounds 0", "-scale 0", "x", "-workloads lz4 -clients kcat"} {
		_, err := parseOptions(strings.Fields(args))
		require.Error(t, err, args)
	}
}
