package model_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/testkit/batchtest"
)

var partition = model.Partition{Topic: "t", Index: 0}

// parse parses the input section of a batchtest scenario.
func parse(t testing.TB, text string) batchtest.Scenario {
	t.Helper()
	s, err := batchtest.Parse("case", "# a case\n"+text+"\n----\nvisible none\nnext 0\nuncommitted none\n")
	require.NoError(t, err)
	return s
}

// batches returns the batches of a log in batchtest notation.
func batches(t testing.TB, text string) []model.Batch {
	t.Helper()
	s := parse(t, text)
	out, tail, parseErr := model.Parse(s.Records)
	require.Nil(t, parseErr)
	require.Zero(t, tail)
	return out
}

// logOf builds a Log from batchtest notation.
func logOf(t testing.TB, text string) *model.Log {
	t.Helper()
	s := parse(t, text)
	return model.NewLog(partition, s.LogStartOffset, s.HighWatermark, batches(t, text))
}

// responseOf builds a Fetch response from batchtest notation.
func responseOf(t testing.TB, text string) *model.FetchObservation {
	t.Helper()
	s := parse(t, text)
	v := observationOf(s.Partition())
	v.FetchOffset = s.Fetch
	return v
}

func observationOf(p *kmsg.FetchResponseTopicPartition) *model.FetchObservation {
	v := &model.FetchObservation{
		Partition: partition, Isolation: model.ReadCommitted, Version: 17,
		LogStartOffset: p.LogStartOffset, LastStableOffset: p.LastStableOffset, HighWatermark: p.HighWatermark,
		AbortedTxnsNull: p.AbortedTransactions == nil,
	}
	for _, a := range p.AbortedTransactions {
		v.AbortedTxns = append(v.AbortedTxns, model.AbortedTxn{ProducerID: a.ProducerID, FirstOffset: a.FirstOffset})
	}
	v.Batches, v.PartialBytes, v.ParseErr = model.Parse(p.RecordBatches)
	return v
}

// violatedRules names the rules that v violates, in rule order: "U3" for a
// failure, "U5 warning" or "U6 info" for the lower severities.
func violatedRules(v *model.FetchObservation, l *model.Log) (out []string) {
	for _, rule := range model.Rules {
		if !rule.Applies(v) || rule.NeedsLog && l == nil {
			continue
		}
		out = append(out, names(rule.Check(v, l))...)
	}
	return out
}

func names(violations []model.Violation) (out []string) {
	for _, b := range violations {
		name := b.Invariant
		if b.Severity != model.Failure {
			name += " " + [...]string{"info", "warning"}[b.Severity]
		}
		if !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// ruleCase is a log, a Fetch response and the expected violations.
type ruleCase struct {
	name     string
	log      string
	response string // defaults to the whole log, fetched from offset 0
	uncommitted,
	quiescent bool
	version int16 // defaults to 17
	open    []model.OpenTxn
	want    string // comma-separated violations
}

func (c ruleCase) observation(t testing.TB) *model.FetchObservation {
	t.Helper()
	text := c.response
	if text == "" {
		text = c.log
	}
	v := responseOf(t, text)
	v.Quiescent = c.quiescent
	v.OpenTxns = c.open
	if c.uncommitted {
		v.Isolation = model.ReadUncommitted
	}
	if c.version != 0 {
		v.Version = c.version
	}
	return v
}

func check(t *testing.T, cases []ruleCase) {
	t.Helper()
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			v, l := c.observation(t), logOf(t, c.log)
			require.Equal(t, c.want, strings.Join(violatedRules(v, l), ", "), "log %s\nlist %s\n%s", l, model.FormatAbortedTxns(v.AbortedTxns), explain(v, l))
		})
	}
}

// explain formats all violations for a failure message.
func explain(v *model.FetchObservation, l *model.Log) string {
	var b strings.Builder
	for _, rule := range model.Rules {
		if !rule.Applies(v) || rule.NeedsLog && l == nil {
			continue
		}
		for _, violation := range rule.Check(v, l) {
			fmt.Fprintf(&b, "%s at %d: expected %s, observed %s\n", violation.Invariant, violation.Offset, violation.Expected, violation.Observed)
		}
	}
	return b.String()
}
