package clientcheck

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"example.com/readcommitted/internal/clientcase"
	"example.com/readcommitted/internal/testkit/testseed"
)

func TestOutputIsReadTheSameInAnyPieces(t *testing.T) {
	recording, err := clientcase.Find("partitions").Recording()
	require.NoError(t, err)
	records := []clientcase.Record{{Offset: 0}, {Offset: 4}, {Partition: 1, Offset: 2}, {Partition: 2, Offset: 0}}
	noise := []string{"\n", "\r\n", "RCC", "RCC99Z", "RCC1P", "\x00\xff", strings.Repeat(" ", 30)}
	testseed.Rapid(t)
	rapid.Check(t, func(t *rapid.T) {
		var text string
		var want []sighting
		for range rapid.IntRange(0, 20).Draw(t, "values") {
			text += strings.Join(rapid.SliceOfN(rapid.SampledFrom(noise), 0, 3).Draw(t, "noise"), "")
			r := rapid.SampledFrom(records).Draw(t, "record")
			want = append(want, sighting{r, strings.Count(text, "\n")})
			text += r.Token()
		}
		o := newOutput(recording)
		for text != "" {
			n, _ := o.Write([]byte(text[:rapid.IntRange(1, min(40, len(text))).Draw(t, "size")]))
			text = text[n:]
		}
		require.Equal(t, want, o.observe().sightings)
	})
}

func TestOnlyTheFirstCopiesOfAValueAreProgress(t *testing.T) {
	recording, err := clientcase.Find("plain").Recording()
	require.NoError(t, err)
	o := newOutput(recording)
	for i, want := range []bool{true, true, true, false} { // a log, its second line, the handler, a loop
		o.printed.progressAt = time.Time{}
		fmt.Fprintln(o, "RCC0Z")
		require.Equal(t, want, !o.observe().progressAt.IsZero(), "copy %d", i+1)
	}
}

func TestKeptOutputIsBounded(t *testing.T) {
	recording, err := clientcase.Find("plain").Recording()
	require.NoError(t, err)
	o := newOutput(recording)
	for range 1000 {
		fmt.Fprintln(o, "RCC0Z", strings.Repeat("x", 300))
	}
	p := o.observe()
	require.Equal(t, 1000, p.counts[clientcase.Record{}])
	require.Len(t, p.sightings, maxSightings)
	require.Len(t, p.tail, tailBytes)
	require.Len(t, p.body, bodyBytes)
	require.Equal(t, "RCC0Z "+strings.Repeat("x", contextBytes-1)+" ...", p.lines[clientcase.Record{}])
	require.Len(t, p.lastLines(), tailLines)
	require.Len(t, p.lastLines()[0], maxLineRunes+len(" ..."))
}

func TestStackTraceDoesNotHideItsError(t *testing.T) {
	for _, frame := range []string{"\tat org.example.Main.main(Main.java:3)\n", "    at run (/app/main.js:3:1)\n", "main.run(0x1)\n\t/app/main.go:3 +0x1\n"} {
		p := printed{tail: []byte("cannot decode\n" + strings.Repeat(frame, 50))}
		require.Len(t, p.lastLines(), 1+maxFrames+1)
		require.Equal(t, "cannot decode", p.lastLines()[0])
	}
}

func TestLongRustBacktraceDoesNotHideItsMessage(t *testing.T) {
	var p printed
	p.keepTail([]byte("thread 'main' panicked at src/main.rs:2:5:\ncannot decode\nstack backtrace:\n"))
	for i := range 200 {
		p.keepTail(fmt.Appendf(nil, "%4d: app::<impl Decode>::step%[1]d\n             at ./src/main.rs:%[1]d:5\n", i))
	}
	p.keepTail([]byte("note: Some details are omitted, run with `RUST_BACKTRACE=full` for a verbose backtrace.\n"))
	lines := p.lastLines()
	require.Len(t, lines, 3+2*maxFrames+2)
	require.Equal(t, []string{"cannot decode", "stack backtrace:", "   0: app::<impl Decode>::step0"}, lines[1:4])
}
