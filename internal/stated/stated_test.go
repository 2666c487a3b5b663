package stated

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestParseReadsWhatStringWrites(t *testing.T) {
	want := []Outcome{
		{Topic: "orders", Partition: 1, First: 592, Last: 594, ProducerID: 1007, Committed: true},
		{Topic: "eu.orders-2_b", Partition: 4, First: 17, Last: 17, ProducerID: 0},
	}
	a, b := want[0].String(), want[1].String()
	require.Equal(t, "orders/1@592-594:1007=commit", a)
	for _, value := range []string{a + "," + b, " " + a + ", " + b + ",", a + "\r\n" + b + "\r\n"} {
		got, err := Parse(value)
		require.NoError(t, err, value)
		assert.Equal(t, want, got, value)
	}

	got, err := Parse(" ")
	require.NoError(t, err)
	assert.Empty(t, got)
}

func TestParseNamesTheBadEntry(t *testing.T) {
	for value, want := range map[string]string{
		"t/0@1-2:3=commit,t/0@5:3=abort":        `"t/0@5:3=abort": want TOPIC/`,
		"t/0@1-2:3=committed":                   "want TOPIC/",
		"t/0@1-2:-1=abort":                      "want TOPIC/",
		"t\x1b[2J/0@1-2:3=abort":                `t\x1b[2J`,
		"'t/0@1-2:3=commit'":                    "quotes",
		"t/0@2-1:3=commit":                      "below the first",
		"t/2147483648@1-2:3=commit":             "too large",
		"t/0@1-9223372036854775808:3=commit":    "too large",
		"t/0@1-5:3=commit,t/0@5-9:3=abort":      `"t/0@5-9:3=abort" contradicts "t/0@1-5:3=commit"`,
		"t/0@3-4:3=abort,t/0@1-9:3=commit":      "contradicts",
		"RCCONSUMER_OUTCOMES=t/0@1-2:3=commit,": "want TOPIC/",
	} {
		_, err := Parse(value)
		assert.ErrorContains(t, err, want, value)
	}
}

func TestEntriesOfOtherTransactionsMayOverlap(t *testing.T) {
	got, err := Parse("t/0@1-5:3=commit,t/0@1-5:3=commit,t/0@6-6:3=abort,t/0@1-5:4=abort,t/1@1-5:3=abort,u/0@1-5:3=abort")
	require.NoError(t, err)
	assert.Len(t, got, 6)
}
