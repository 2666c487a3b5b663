package cli

import (
	"slices"
	"strings"

	"example.com/readcommitted/internal/escape"
)

// BlockedCommand returns the command line that finds the open transactions of topics or partitions.
func BlockedCommand(topics, flags []string) string {
	var quoted []string
	for _, topic := range topics {
		quoted = append(quoted, escape.Shell(topic))
	}
	words := slices.Concat(quoted, flags)
	if slices.ContainsFunc(topics, func(topic string) bool { return strings.HasPrefix(topic, "-") }) {
		words = slices.Concat(flags, []string{"--"}, quoted)
	}
	return "rcc txn blocked " + strings.Join(words, " ")
}
