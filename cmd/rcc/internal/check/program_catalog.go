package check

import (
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/clientcheck"
	"example.com/readcommitted/internal/clientcase"
)

// splitCases separates the words that select cases of rcc check client: a name, an ID or the family.
func splitCases(words []string) (cases []*clientcase.Case, rest []string) {
	for _, word := range words {
		switch c := clientcase.Find(word); {
		case c != nil:
			cases = append(cases, c)
		case strings.EqualFold(word, clientcase.Family):
			cases = append(cases, clientcase.All()...)
		default:
			rest = append(rest, word)
		}
	}
	return cases, rest
}

func newListedCase(c *clientcase.Case) listedScenario {
	return listedScenario{
		ID: c.ID, Name: c.Name, Class: string(clientcheck.Class(c)), Profile: "client", Time: clientcheck.TypicalTime(c),
		Needs: []string{"rcc check client"},
	}
}

func newCaseDetails(c *clientcase.Case) (scenarioDetails, error) {
	recording, err := c.Recording()
	if err != nil {
		return scenarioDetails{}, err
	}
	var logs []string
	for _, p := range recording.Partitions {
		logs = append(logs, p.Log)
	}
	return scenarioDetails{
		listedScenario: newListedCase(c), Requirement: c.Requirement, Consequence: clientcheck.Consequence(c),
		Log: strings.Join(logs, " | next partition | "), Known: c.Known,
	}, nil
}
