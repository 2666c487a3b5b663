package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOutputEscapesClusterText(t *testing.T) {
	var table, document strings.Builder
	require.NoError(t, WriteTable(&table, [][]string{{"ID", "STATE"}, {"a\t\x1b", ""}}))
	require.Equal(t, "ID       STATE\na\\t\\x1b  -\n", table.String())
	require.NoError(t, WriteJSON(&document, "ä \u009b\u202e\U000e0001"))
	require.Equal(t, `"ä \u009b\u202e\udb40\udc01"`+"\n", document.String())
}

func TestSuggestedCommandKeepsOnlyTheTimeoutsValue(t *testing.T) {
	a := NewApp(nil, nil, nil)
	a.Brokers = []string{"kafka:9092"}
	a.Properties = []string{"request.timeout.ms=60000", "sasl.password=secret"}
	require.Equal(t, []string{"-b", "kafka:9092", "-X", "request.timeout.ms=60000", "-X", "sasl.password=..."}, a.ConnectionFlags())
}
