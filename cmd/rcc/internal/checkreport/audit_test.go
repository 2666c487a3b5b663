package checkreport

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/audit"
)

func TestAuditEndsWithFaultyReplicas(t *testing.T) {
	r := NewAudit(nil, []audit.Result{
		{Window: audit.Window{Topic: "a", Partition: 3}, Replicas: []int32{10, 2}, Leader: new(int32(2)), Findings: []audit.Finding{
			{Broker: 10, Rule: "U3"},
			{Broker: 10, Rule: "U3", KnownFault: audit.OmittedTransactions},
			{Broker: 2, Rule: "U3"},
			{Broker: 2, Rule: "AU1", Offset: 7, KnownFault: audit.LostMarker},
		}},
		{Window: audit.Window{Topic: "b;c"}, Findings: []audit.Finding{{Broker: 2, Rule: "AU2", Offset: 5}, {Broker: 10, Rule: "U7"}}},
	}, time.Now(), "", false)
	require.Contains(t, r.Text(Style{}), `
4 faulty replicas. Run each command on its broker, with LOG_DIR from log.dirs.
BROKER  PARTITION  ROLE      FAULT                 NEXT
2       a/3        leader    U3,lost-marker        rcc explain LOG_DIR/a-3@7
2       b;c/0      unknown   AU2                   rcc explain LOG_DIR/'b;c-0'@5
10      a/3        follower  omitted-transactions  rcc segment verify LOG_DIR/a-3
10      b;c/0      unknown   U7                    rcc segment verify LOG_DIR/'b;c-0'

rcc check audit: `)
	var md strings.Builder
	require.NoError(t, r.writeMarkdown(&md))
	require.Regexp(t, `\n    10 .*LOG_DIR/'b;c-0'\n$`, md.String())
}

func TestAuditCallsNoSuspectFaulty(t *testing.T) {
	r := NewAudit(nil, []audit.Result{{
		Window: audit.Window{Topic: "a"}, Leader: new(int32(1)), Findings: []audit.Finding{{Broker: 1, Rule: "AU2", Offset: 5, Suspects: []int32{1, 2}}},
	}}, time.Now(), "", false)
	var md strings.Builder
	require.NoError(t, r.writeMarkdown(&md))
	for _, text := range []string{r.Text(Style{}), md.String()} {
		require.NotRegexp(t, `(?i)faulty replica|broker 1`, text)
		require.Regexp(t, `(?s)cannot tell which side.*1 +a/0 +leader +AU2.*2 +a/0 +follower +AU2`, text)
	}
}

func TestAuditBlamesNoReplicaForAnUnwrittenMarker(t *testing.T) {
	unwritten := audit.Finding{Broker: 1, Rule: "AU1", KnownFault: audit.UnwrittenMarker}
	results := []audit.Result{{Window: audit.Window{Topic: "a"}, Findings: []audit.Finding{unwritten, unwritten}}}
	r := NewAudit(nil, results, time.Now(), "", false)
	var md strings.Builder
	require.NoError(t, r.writeMarkdown(&md))
	for _, text := range []string{r.Text(Style{}), md.String()} {
		require.NotRegexp(t, `(?i)faulty replica|broker 1`, text)
		require.Regexp(t, `kafka-faults.md#find-the-true-outcome\):\n +rcc count a/0\n(\n|$)`, text)
	}

	results[0].Findings[1] = audit.Finding{Broker: 1, Rule: "U3", KnownFault: audit.OmittedTransactions}
	text := NewAudit(nil, results, time.Now(), "", false).Text(Style{})
	require.Regexp(t, `(?s)1 faulty replica.* omitted-transactions  rcc segment verify .*rcc count a/0`, text)
}

func TestAuditTextOfManyTopicsIsShort(t *testing.T) {
	results := make([]audit.Result, 300)
	for i := range results {
		p := &results[i]
		p.Topic = fmt.Sprint("t", i)
		p.Verdict = audit.Pass
		if i < 12 {
			p.Verdict = audit.Fail
			for offset := range int64(5) {
				p.Findings = append(p.Findings, audit.Finding{Rule: "U3", Offset: offset})
			}
		} else if i >= 200 {
			p.Verdict = audit.Inconclusive
			p.Undecided = []string{fmt.Sprintf("broker %d: offsets 0 to %d: no progress", i%2, i)}
		}
	}
	r := NewAudit(&AuditScope{Selected: 300, WithoutRead: []string{"payroll"}}, results, time.Now(), "", false)
	text := r.Text(Style{Width: DefaultWidth})
	require.Less(t, strings.Count(text, "\n"), 80, text)
	require.Contains(t, text, "Not listed: 280 partitions")
	require.Contains(t, text, "Not shown: 57 similar findings and 94 similar inconclusive ranges; -J and --report have all.")
	var md strings.Builder
	require.NoError(t, r.writeMarkdown(&md))
	require.Equal(t, 60, strings.Count(md.String(), "FAIL t"))
	for _, output := range []string{text, md.String()} {
		require.Equal(t, 12, strings.Count(output, "rcc segment verify"))
		require.Contains(t, output, "payroll")
		require.Contains(t, output, "1 visible topic skipped for lack of READ, and ACLs may hide others")
	}
}

func TestAuditSummaryNamesUnprobedOffsets(t *testing.T) {
	results := []audit.Result{{Verdict: audit.Pass}}
	require.NotContains(t, NewAudit(nil, results, time.Now(), "", false).Summary, "probe")
	for i := range int32(5) {
		results = append(results, audit.Result{Window: audit.Window{Topic: "a", Partition: i, Until: 10}, Verdict: audit.Inconclusive, UnprobedFrom: new(int64(i))})
	}
	r := NewAudit(nil, results, time.Now(), "", false)
	require.Equal(t, 4, r.ExitCode)
	require.Contains(t, r.Summary, "in a/0 offsets 0 to 9, a/1 offsets 1 to 9, a/2 offsets 2 to 9, and 2 more with unprobed_from in JSON")
}

func TestTransientFindingAdvisesNoRepair(t *testing.T) {
	r := NewAudit(nil, []audit.Result{{Verdict: audit.Fail, TransientFindings: []audit.Finding{{Rule: "U3"}}}}, time.Now(), "", false)
	require.Equal(t, 3, r.ExitCode)
	var md strings.Builder
	require.NoError(t, r.writeMarkdown(&md))
	for _, output := range []string{r.Text(Style{Width: DefaultWidth}), md.String()} {
		require.Contains(t, output, "this response was wrong")
		require.Contains(t, output, "FAIL, 1 finding (1 transient)")
		require.NotRegexp(t, "faulty|LOG_DIR", output)
	}
}
