package recordfmt

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/escape"
)

// Help describes -J and -f, for "rcc help formats".
const Help = `-J or -f json prints one JSON object per line, with the keys topic, partition,
offset, timestamp, key, value, headers (each with key and value), producer_id,
producer_epoch, leader_epoch, transactional, and control for a marker. A key or
value is a string if it is valid UTF-8, and otherwise base64; key_encoding or
value_encoding is then "base64". So binary values come in both forms.

-f also takes a franz-go record format, such as '%t/%p@%o %k %v\n': %t topic,
%p partition, %o offset, %k key, %v or %s value, %d timestamp, %h{%k=%v }
headers, and %T, %K and %V lengths. For binary values, use '%v{hex}\n' or
'%v{base64}\n', or '%v{unpack[>q]}\n' for an 8-byte number.`

// RegisterFlag adds --format to cmd.
func RegisterFlag(cmd *cobra.Command, layout *string) {
	cmd.Flags().StringVarP(layout, "format", "f", "", "print records as json, as text, or in a franz-go `FORMAT`")
	_ = cmd.RegisterFlagCompletionFunc("format", cli.CompleteList([]string{"json", "text"})) // the flag exists
}

// Choose returns the format that the flags select. layout is the value of --format.
// commits is true if the command commits the offsets of the printed records.
func Choose(a *cli.App, layout string, commits bool) (Append, error) {
	name := strings.ToLower(layout)
	if m := formatName.FindStringSubmatch(name); m != nil {
		name = m[1]
	}
	switch {
	case name == "json", name == "jsonl", name == "ndjson", name == "" && a.WantJSON():
		return JSON(), nil
	case a.WantJSON():
		return nil, &cli.UsageError{Err: errors.New("--format and JSON output are mutually exclusive")}
	case name == "", name == "text":
		return Text(a.UseColor(a.Stdout)), nil
	}
	translated, verbs, err := translate(layout)
	if err != nil {
		return nil, err
	}
	format, err := formatAppender(translated, cli.IsTerminal(a.Stdout))
	isName := formatName.MatchString(layout) && (commits || name == strings.ToLower(layout))
	isForeignTemplate := commits && strings.ContainsAny(layout, "${")
	switch {
	case err != nil:
		return nil, layoutError(layout, err.Error(), "")
	case len(verbs) == 0 && (isName || isForeignTemplate):
		return nil, layoutError(layout, noVerb, `use json, text, or a format such as '%k %v\n'`)
	case len(verbs) == 0:
		a.Warnf("warning: --format %.40q: %s", layout, noVerb)
	}
	if slices.Contains(verbs, "%T") {
		a.Warnf("warning: --format: %%T is the length of the topic name; for the timestamp, as in kcat, use %%d")
	}
	if slices.Contains(verbs, "%K") && slices.Contains(verbs, "%s") {
		a.Warnf("warning: --format: %%K is 0 for a null key, not -1 as in kcat")
	}
	return format, nil
}

const noVerb = "it has no % verb, so it prints nothing of the records"

// formatName matches a word, also with the line end that a format would have.
var formatName = regexp.MustCompile(`^\s*([a-zA-Z][\w-]+)(?:\s|\\n)*$`)

// kcatVerbs has advice for the verbs of kcat that have no exact equivalent.
var kcatVerbs = map[string]string{
	"%S": "use %V for the length of the value; it is 0 for null",
	"%R": "use %V{big32} for the binary length of the value; it is 0 for null",
	"%h": "use %h{%k=%v,} for the headers",
}

// translate replaces kcat's %s with %v. It also returns the original verbs, each
// with the opening brace of its modifier, if any.
func translate(layout string) (translated string, verbs []string, err error) {
	out := []byte(layout)
	start := 0
	for i := range len(out) - 1 {
		if out[i] != '%' || !isComplete(string(out[start:i])) {
			continue
		}
		start = i
		verb := layout[i : i+2]
		switch verb {
		case "%%", "%{", "%}":
			continue
		case "%s":
			out[i+1] = 'v'
		}
		if strings.HasPrefix(layout[i+2:], "{") {
			verb += "{"
		}
		if hint, ok := kcatVerbs[verb]; ok {
			return "", nil, layoutError(layout, "kcat's "+verb+" is not supported", hint)
		}
		verbs = append(verbs, verb)
	}
	return string(out), verbs, nil
}

// isComplete reports whether a piece of a layout ends outside any verb. It leaves
// the syntax to kgo, because modifiers such as %d{strftime[%T]} have their own.
func isComplete(piece string) bool {
	_, err := kgo.NewRecordFormatter(piece + " %t%k%v") // an encoded length needs a later verb
	return err == nil
}

func layoutError(layout, problem, hint string) error {
	return &cli.UsageError{Err: fmt.Errorf("--format %s: %s", strconv.Quote(layout), problem), Hint: hint}
}

// formatAppender returns the format for a [kgo.NewRecordFormatter] layout. On a
// terminal, it escapes non-printable characters other than newlines and tabs.
// Otherwise it writes bytes unchanged, so that binary layouts work.
func formatAppender(layout string, terminal bool) (Append, error) {
	formatter, err := kgo.NewRecordFormatter(layout)
	if err != nil {
		return nil, err
	}
	if !terminal {
		return formatter.AppendPartitionRecord, nil
	}
	var raw []byte
	return func(dst []byte, p *kgo.FetchPartition, r *kgo.Record) []byte {
		raw = formatter.AppendPartitionRecord(raw[:0], p, r)
		return escape.AppendPrintable(dst, raw, "\n\t")
	}, nil
}
