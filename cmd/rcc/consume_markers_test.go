package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/internal/stated"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// forgeOrders serves a log whose responses list producer 8 as aborted, and no other. It returns the
// arguments of a quiet read that prints offsets.
func forgeOrders(t *testing.T, log batchtest.Log, flags string) (args []string, appendToLog func(...batchtest.Entry)) {
	t.Helper()
	cluster, _ := ordersCluster(t, 1)
	args = append([]string{"consume", "orders", "-q", "-b", cluster.Addrs()[0], "-f", "%o "}, strings.Fields(flags)...)
	return args, cluster.ForgeLog(t, "orders", batchtest.Aborted(8, 1), log...)
}

var (
	unlistedAbort = batchtest.Log{batchtest.Data(0, 0), batchtest.Data(1, 3).Txn(7), batchtest.Abort(4, 7), batchtest.Data(5, 5)}
	listedCommit  = batchtest.Log{batchtest.Data(0, 0), batchtest.Data(1, 3).Txn(8), batchtest.Commit(4, 8), batchtest.Data(5, 5)}
	lostMarker    = batchtest.Log{batchtest.Data(0, 0), batchtest.Data(2, 2).Txn(7), batchtest.Abort(4, 7), batchtest.Data(5, 5)}
	emptiedMarker = batchtest.Log{batchtest.Data(0, 0), batchtest.Data(1, 3).Txn(7), batchtest.EmptyControl(4, 7), batchtest.Data(5, 5)}
	// The wait ends after 32 MiB.
	farCommit = batchtest.Log{batchtest.Data(0, 0), batchtest.Data(1, 3).Txn(8).Size(11 << 20), batchtest.Commit(4, 8), batchtest.Data(5, 5)}
	twoEpochs = batchtest.Log{batchtest.Data(0, 1), batchtest.Data(2, 2).Txn(7), batchtest.Data(3, 3).Txn(7).Epoch(1), batchtest.Commit(4, 7).Epoch(2)}
)

func TestConsumeWithAWrongList(t *testing.T) {
	t.Parallel()
	const (
		leaked    = `^rcc: wrong output: orders/0: printed aborted records of producer 7 within offsets 1 to 3; .* offset 4\n.*again without --trust-aborted-list\n$`
		tooFar    = `^rcc: wrong output: orders/0: skipped committed .* offset 4\n.*stopped waiting .* again with --require-markers\n$`
		missing   = `^rcc: output may be wrong: orders/0 at offset [12], producer 7: a transaction's marker is missing, so the broker's list .*\n.*rcc check audit.*\n$`
		skipped   = `skipped committed records of producer 8 within offsets 1 to 3`
		held      = `^rcc: orders/0 is held at offset 2, .* producer 7 .*`
		wayPast   = `.*"rcc count orders/0".*RCCONSUMER_OUTCOMES.* --trust-aborted-list .*\nrcc: error: orders/0 was not read to its end, .*\n$`
		undecided = held + `may have lost the marker.*; --require-markers needs` + wayPast
		unwritten = held + `no gap in between.*KAFKA-20734` + wayPast
		unmarked  = `^rcc: output may be wrong: orders/0 at offset 2, producer 7: the marker at offset 4 .*\n.*rcc check audit.*\n$`
	)
	for _, test := range []struct {
		log           batchtest.Log
		flags, stdout string
		code          int
		stderr        string
	}{
		{unlistedAbort, "-e stable", "0 5 ", cli.ExitOK, "^$"},
		{unlistedAbort, "-e stable -g g", "0 5 ", cli.ExitOK, "^$"},
		{unlistedAbort, "-e stable -o 2", "5 ", cli.ExitOK, "^$"},
		{unlistedAbort, "-e stable --last 2", "0 5 ", cli.ExitOK, "^$"},
		{unlistedAbort, "-e 3 --last 1", "0 ", cli.ExitOK, "^$"},
		{listedCommit, "-e stable", "0 1 2 3 5 ", cli.ExitOK, "^$"},
		{listedCommit, "-e stable --last 2", "3 5 ", cli.ExitOK, "^$"},
		{listedCommit, "-e 3 --last 1", "2 ", cli.ExitOK, "^$"},
		{farCommit, "-e stable", "0 5 ", cli.ExitFindings, tooFar},
		{farCommit, "-e stable --last 2", "0 5 ", cli.ExitFindings, tooFar},
		{farCommit, "-e stable --last 2 -X replica.fetch.max.bytes=40000000", "3 5 ", cli.ExitOK, "^$"},
		{lostMarker, "-e stable", "0 2 5 ", cli.ExitOK, missing},
		{lostMarker, "-e stable --last 2", "2 5 ", cli.ExitOK, missing},
		{emptiedMarker, "-e stable", "0 1 2 3 5 ", cli.ExitOK, missing},
		{emptiedMarker, "-e stable -g g", "0 1 2 3 5 ", cli.ExitOK, missing},
		{emptiedMarker, "-e stable -v", "0 1 2 3 5 ", cli.ExitOK, `(?s)\[WARN\] a transaction's marker is missing.*output may be wrong`},
		{emptiedMarker, "-e 1", "0 ", cli.ExitOK, "^$"},
		{twoEpochs, "-e stable", "0 1 ", cli.ExitUndecided, unwritten},
		{twoEpochs, "-e stable -g g", "0 1 ", cli.ExitUndecided, unwritten},
		{twoEpochs, "-e stable --last 2", "", cli.ExitUndecided, unwritten},
		{twoEpochs, "-e stable -o 3", "3 ", cli.ExitOK, "^$"},

		{unlistedAbort, "--trust-aborted-list -e stable", "0 1 2 3 5 ", cli.ExitFindings, leaked},
		{unlistedAbort, "--trust-aborted-list -e stable -g g", "0 1 2 3 5 ", cli.ExitFindings, leaked},
		{unlistedAbort[:3], "--trust-aborted-list -e stable", "0 1 2 3 ", cli.ExitFindings, leaked},
		{unlistedAbort, "--trust-aborted-list -e stable --last 2", "3 5 ", cli.ExitFindings, "printed aborted records of producer 7 within offsets 3 to 3"},
		{listedCommit, "--trust-aborted-list -e stable -o 2", "5 ", cli.ExitFindings, "offsets 2 to 3"},
		{listedCommit, "--trust-aborted-list -e stable", "0 5 ", cli.ExitFindings, skipped},
		{listedCommit, "--trust-aborted-list -n 2 -g g", "0 5 ", cli.ExitFindings, skipped},
		{twoEpochs, "--trust-aborted-list -e stable", "0 1 2 3 ", cli.ExitOK, unmarked},
		{twoEpochs, "--trust-aborted-list -e stable -g g", "0 1 2 3 ", cli.ExitOK, unmarked},
		{twoEpochs, "--trust-aborted-list -e stable --last 2", "2 3 ", cli.ExitOK, unmarked},
		{twoEpochs, "--trust-aborted-list -e stable -o 3", "3 ", cli.ExitOK, "^$"},
		{nil, "--trust-aborted-list --require-markers", "", cli.ExitUsage, "mutually exclusive"},

		{unlistedAbort, "--require-markers -e stable", "0 5 ", cli.ExitOK, "^$"},
		{unlistedAbort, "--require-markers -e stable -g g", "0 5 ", cli.ExitOK, "^$"},
		{unlistedAbort, "--require-markers -e 3 --last 1", "0 ", cli.ExitOK, "^$"},
		{listedCommit, "--require-markers -e 3 --last 1", "2 ", cli.ExitOK, "^$"},
		{listedCommit, "--require-markers -e stable --last 2", "3 5 ", cli.ExitOK, "^$"},
		{lostMarker, "--require-markers -e stable", "0 ", cli.ExitUndecided, undecided},
		{lostMarker, "--require-markers -e stable -g g", "0 ", cli.ExitUndecided, undecided},
		{lostMarker[1:], "--require-markers -e stable --last 2", "", cli.ExitUndecided, undecided},
		{lostMarker, "--require-markers -e 2", "0 ", cli.ExitOK, "^$"},
		{lostMarker, "--require-markers -e stable -o 3", "5 ", cli.ExitOK, "^$"},
		{twoEpochs, "--require-markers -e stable", "0 1 ", cli.ExitUndecided, unwritten},
		{twoEpochs, "--require-markers -e stable -o 3", "3 ", cli.ExitOK, "^$"},
		{nil, "--require-markers --isolation-level read_uncommitted", "", cli.ExitUsage, "mutually exclusive"},
		{nil, "--require-markers -X isolation.level=read_uncommitted", "", cli.ExitUsage, "mutually exclusive"},
	} {
		t.Run(test.flags, func(t *testing.T) {
			if isFarCommit := len(test.log) > 0 && &test.log[0] == &farCommit[0]; isFarCommit {
				kafkatest.Slow(t)
			}
			t.Parallel()
			args, _ := forgeOrders(t, test.log, test.flags)
			rcc := startCommand(t, args...)
			require.Equal(t, test.code, rcc.exitCode(t), "%s\n%s", &rcc.out, &rcc.errs)
			require.Equal(t, test.stdout, rcc.out.String())
			require.Regexp(t, test.stderr, rcc.errs.String())
		})
	}
}

func TestSignalAndClosedPipeKeepTheirCodesAfterALeak(t *testing.T) {
	t.Parallel()
	args, appendToLog := forgeOrders(t, unlistedAbort[:2], "--trust-aborted-list")
	rcc := startCommand(t, args...)
	rcc.waitForRecords(t, 4)
	appendToLog(unlistedAbort[2:]...)
	rcc.waitForStderr(t, "wrong output")
	rcc.interrupt(t)

	var stderr safeBuffer
	require.Equal(t, cli.ExitOK, run(t.Context(), args, nil, &clitest.ShortPipe{Capacity: len("0 1 2 3 ")}, &stderr))
	require.Contains(t, stderr.String(), "wrong output")
}

func TestTailGoesOnWhenAMissingMarkerComes(t *testing.T) {
	kafkatest.SkipIfShort(t, "waits 2 s for the hold")
	t.Parallel()
	args, appendToLog := forgeOrders(t, listedCommit[:2], "--require-markers -n 4")
	rcc := startCommand(t, args...)
	rcc.waitForStderr(t, "orders/0 is held at offset 1, where a transaction of producer 8 has no marker")
	require.Equal(t, "0 ", rcc.out.String())
	appendToLog(listedCommit[2:]...)
	require.Equal(t, cli.ExitOK, rcc.exitCode(t))
	require.Equal(t, "0 1 2 3 ", rcc.out.String())
}

func TestBoundedReadEndsWhereTheLogLacksAMarker(t *testing.T) {
	kafkatest.SkipIfShort(t, "waits 2 s for the hold")
	t.Parallel()
	for _, flags := range []string{"", "--last 4", "-g g"} {
		t.Run(flags, func(t *testing.T) {
			t.Parallel()
			args, _ := forgeOrders(t, listedCommit[:2], "--require-markers -e stable "+flags)
			rcc := startCommand(t, args...)
			require.Equal(t, cli.ExitUndecided, rcc.exitCode(t), &rcc.errs)
			require.Equal(t, "0 ", rcc.out.String())
			require.Regexp(t, `^rcc: orders/0 is held at offset 1, .*the log ends without that marker.*\n.*not read to its end.*\n$`, rcc.errs.String())
		})
	}
}

func TestMemberStaysAtAHoldAndCommitsUpToIt(t *testing.T) {
	t.Parallel()
	cluster, args := ordersCluster(t, 1)
	cluster.ForgeLog(t, "orders", nil, twoEpochs...)
	rcc := startCommand(t, append([]string{"consume", "-q"}, args...)...)
	rcc.waitForStderr(t, "orders/0 is held at offset 2")
	rcc.interrupt(t)
	require.EqualValues(t, 2, committedOffset(cluster.Fake(), "g", "orders", 0))
}

func TestConsumeFollowsAStatedOutcome(t *testing.T) {
	const commit, abort = "orders/0@2-2:7=commit", "orders/0@2-2:7=abort"
	thenAborts := batchtest.Log{twoEpochs[0], twoEpochs[1], twoEpochs[2], batchtest.Abort(4, 7).Epoch(2)}
	for _, test := range []struct {
		log                  batchtest.Log
		entry, flags, stdout string
	}{
		{twoEpochs, commit, "", "0 1 2 3 "},
		{twoEpochs, abort, "", "0 1 3 "},
		{twoEpochs, abort, "-g g", "0 1 3 "},
		{twoEpochs, abort, "--require-markers", "0 1 3 "},
		{twoEpochs, abort, "--trust-aborted-list", "0 1 3 "},
		{twoEpochs, commit, "--last 2", "2 3 "},
		{twoEpochs, abort, "--last 2", "1 3 "},
		{twoEpochs, abort, "--last 2 --trust-aborted-list", "1 3 "},
		{thenAborts, commit, "--last 2", "1 2 "},
		{thenAborts, abort, "--last 2", "0 1 "},
		{lostMarker, abort, "--last 2 --require-markers", "0 5 "},
		{listedCommit[:2], "orders/0@1-3:8=commit", "--last 2 --require-markers", "2 3 "},
	} {
		t.Run(test.entry+" "+test.flags, func(t *testing.T) {
			t.Setenv(stated.Variable, "orders/1@0-9:7=abort,"+test.entry)
			args, _ := forgeOrders(t, test.log, "-e stable "+test.flags)
			rcc := startCommand(t, args...)
			require.Equal(t, cli.ExitOK, rcc.exitCode(t), &rcc.errs)
			require.Equal(t, test.stdout, rcc.out.String())
			require.Equal(t, "rcc: "+stated.UsedMessage+": "+test.entry+"\n", rcc.errs.String())
		})
	}
}

func TestLastFollowsAMarkerThatContradictsAnEntry(t *testing.T) {
	for entry, marker := range map[string]batchtest.Batch{"orders/0@2-3:7=abort": batchtest.Commit(4, 7), "orders/0@2-3:7=commit": batchtest.Abort(4, 7)} {
		for _, flags := range []string{"", "--require-markers"} {
			t.Run(entry+" "+flags, func(t *testing.T) {
				t.Setenv(stated.Variable, entry)
				args, _ := forgeOrders(t, batchtest.Log{batchtest.Data(0, 1), batchtest.Data(2, 3).Txn(7), marker}, "-e stable --last 2 "+flags)
				rcc := startCommand(t, args...)
				require.Equal(t, cli.ExitOK, rcc.exitCode(t), &rcc.errs)
				want := "0 1 "
				if strings.HasSuffix(entry, "abort") {
					want = "2 3 "
				}
				require.Equal(t, want, rcc.out.String())
				require.Contains(t, rcc.errs.String(), "rcc: "+stated.OverruledMessage+": "+entry+"\n")
			})
		}
	}
}

// Each response has one batch, so this reader does not reach the marker in time.
func TestLastSaysThatAnEntryWasWrong(t *testing.T) {
	const entry = "orders/0@2-3:7=abort"
	t.Setenv(stated.Variable, entry)
	args, _ := forgeOrders(t, batchtest.Log{batchtest.Data(0, 1), batchtest.Data(2, 3).Txn(7), batchtest.Commit(4, 7)}, "-e stable --last 2 --trust-aborted-list")
	rcc := startCommand(t, args...)
	rcc.exitCode(t)
	require.Equal(t, "0 1 ", rcc.out.String())
	require.Contains(t, rcc.errs.String(), "rcc: "+stated.DisprovedMessage+": "+entry+"\n")
}

func TestReadUncommittedIgnoresAStatedOutcome(t *testing.T) {
	t.Setenv(stated.Variable, "orders/0@2-2:7=abort")
	args, _ := forgeOrders(t, twoEpochs, "-e hw --last 2 --isolation-level read_uncommitted")
	rcc := startCommand(t, args...)
	require.Equal(t, cli.ExitOK, rcc.exitCode(t), &rcc.errs)
	require.Equal(t, "2 3 ", rcc.out.String())
	require.Empty(t, rcc.errs.String())
}

func TestMalformedOutcomesAreAUsageError(t *testing.T) {
	t.Setenv(stated.Variable, "orders/0@2-2:7=OUTCOME")
	cluster, _ := ordersCluster(t, 1)
	for _, command := range []string{"consume orders", "consume orders -g g", "check run", "demo"} {
		rcc := startCommand(t, append(strings.Fields(command), "-b", cluster.Addrs()[0])...)
		require.Equal(t, cli.ExitUsage, rcc.exitCode(t), command)
		require.Contains(t, rcc.errs.String(), stated.Variable+`: entry "orders/0@2-2:7=OUTCOME"`)
	}
}
