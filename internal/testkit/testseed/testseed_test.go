package testseed

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"example.com/readcommitted/internal/testkit/bubble"
)

var fault = flag.String("fault", "", "how TestVictim ends: fail, crash, hang or slow")

func TestSeedsAreFixedUnlessTheVariableIsSet(t *testing.T) {
	t.Setenv(variable, "")
	require.EqualValues(t, 7, Add(t, 7))
	require.Zero(t, Series(t, 10)[0])
	t.Setenv(variable, "100")
	require.EqualValues(t, 107, Add(t, 7))
	want := []uint64{100, 101, 102, 103, 104, 105}
	switch {
	case testing.Short() && bubble.RaceDetector:
		want = want[:1]
	case testing.Short():
		want = want[:2]
	}
	require.Equal(t, want, Series(t, 6))
}

// TestVictim is a random test with a fault. Without one, it only draws.
func TestVictim(t *testing.T) {
	t.Run("it's (a) case", func(t *testing.T) {
		Rapid(t)
		var drawn uint64
		rapid.Check(t, func(rt *rapid.T) { drawn += rapid.Uint64().Draw(rt, "n") })
		fmt.Println("drew", drawn)
		require.NotZero(t, drawn)
		if os.Getenv("REPLAYING") != "" {
			return
		}
		switch *fault {
		case "fail":
			t.Fail()
		case "crash":
			go panic("crash")
			select {}
		case "slow":
			slowCase = time.Millisecond
			Watch(t, "-fault=none")
			select {}
		case "hang":
			select {}
		}
	})
}

func TestPrintedCommandReplaysTheCases(t *testing.T) {
	if testing.Short() {
		t.Skip("runs the go command: run without -short")
	}
	draw := regexp.MustCompile(`drew \d+`)
	draws := map[string]bool{}
	for seed, test := range []struct{ fault, command string }{
		{"fail", `has started; replay it with: (.*-fault=fail)\n`},
		{"crash", `has started; replay it with: (.*-fault=crash)\n`},
		{"hang", `has started; replay it with: (.*-fault=hang)\n`},
		{"slow", `still running after .*; replay it with: (.*-fault=none)\n`},
	} {
		t.Run(test.fault, func(t *testing.T) {
			victim := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestVictim$", "-test.timeout=2s", "-fault="+test.fault)
			victim.Env = append(os.Environ(), fmt.Sprint(variable, "=", 1000*seed))
			output, err := victim.CombinedOutput()
			require.Error(t, err)
			command := regexp.MustCompile(test.command).FindSubmatch(output)
			require.NotNil(t, command, "%s", output)

			replay := exec.CommandContext(t.Context(), "sh", "-c", string(command[1]))
			replay.Dir = startDir[:len(startDir)-len(packageDir())]
			replay.Env = append(os.Environ(), "REPLAYING=1")
			replayed, err := replay.CombinedOutput()
			require.NoError(t, err, "%s", replayed)
			require.NotEmpty(t, draw.Find(output), "%s", output)
			require.Equal(t, draw.Find(output), draw.Find(replayed))
			draws[string(draw.Find(output))] = true
		})
	}
	require.Greater(t, len(draws), 1, "other seeds draw other cases")
}
