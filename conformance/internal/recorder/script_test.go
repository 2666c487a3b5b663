package recorder

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// action is what a step does. Its value is the step's word or sign in a script.
type action string

const (
	produce      action = ""
	commit       action = "+"
	abort        action = "-"
	fence        action = "!"
	addPartition action = "."
	endPhase     action = "/"
	roll         action = "roll"
	tier         action = "tier"
	move         action = "move"
	clean        action = "clean"
)

// nonTransactional is the producer name of a batch outside any transaction.
const nonTransactional = "n"

// step is one word of a script. Package clientcase describes the language.
type step struct {
	action    action
	producer  string
	records   int
	partition int32
	option    string // the text after the colon
}

type script []step

// producerStep matches a producer, then a sign or a record count, then a partition.
var producerStep = regexp.MustCompile(`^([a-z])(?:([-+!.])|([1-9]\d*))?(?:@(\d))?$`)

func parseScript(t *testing.T, text string) (s script) {
	t.Helper()
	for word := range strings.FieldsSeq(text) {
		s = append(s, parseStep(t, word))
	}
	return s
}

func parseStep(t *testing.T, word string) step {
	t.Helper()
	head, option, _ := strings.Cut(word, ":")
	if slices.Contains([]action{endPhase, roll, tier, move, clean}, action(head)) {
		return step{action: action(head), option: option}
	}
	match := producerStep.FindStringSubmatch(head)
	require.NotNil(t, match, "unknown step %q", word)
	records, err := strconv.Atoi(cmp.Or(match[3], "1"))
	require.NoError(t, err)
	partition, err := strconv.Atoi(cmp.Or(match[4], "0"))
	require.NoError(t, err)
	return step{action: action(match[2]), producer: match[1], records: records, partition: int32(partition), option: option}
}

func (s script) has(a action) bool {
	return slices.ContainsFunc(s, func(st step) bool { return st.action == a })
}

func (s script) partitions() (count int32) {
	for _, st := range s {
		count = max(count, st.partition+1)
	}
	return count
}

func (s script) phases() int {
	if s.has(endPhase) {
		return 2
	}
	return 1
}
