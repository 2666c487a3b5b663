package main

import (
	"strings"

	"example.com/readcommitted/internal/clientconf"
)

// note is a line about the configuration.
type note struct {
	text   string
	always bool // with -q too
}

// LoadConfig reads the properties of -F and -X, once.
func (a *App) LoadConfig() error {
	config, err := clientconf.Load(clientconf.Sources{Files: a.PropertyFiles, Arguments: a.Properties, Suggest: Nearest})
	if err != nil {
		return err
	}
	a.Config = config
	for _, text := range config.Warnings {
		a.notes = append(a.notes, note{text: "warning: " + text, always: true})
	}
	for _, ignored := range config.Ignored {
		a.notes = append(a.notes, note{text: ignored.File + ": means nothing to this command: " + strings.Join(ignored.Keys, ", ")})
	}
	return nil
}

// Announce says what a command is going to read. That is the first line of
// stderr; notes on the configuration come after it.
func (a *App) Announce(format string, args ...any) {
	a.Infof(format, args...)
	a.FlushNotes()
}

// FlushNotes tells them once.
func (a *App) FlushNotes() {
	for _, n := range a.notes {
		if n.always {
			a.Warnf("%s", n.text)
		} else {
			a.Infof("%s", n.text)
		}
	}
	a.notes = nil
}

// maxProblems is how many problems of the properties are told: a file of
// another kind has one in every line.
const maxProblems = 20

// printPropertyErrors tells what is wrong with the properties, a line for each
// problem.
func (a *App) printPropertyErrors(err *clientconf.Error) {
	problems := err.Problems
	for _, p := range problems[:min(len(problems), maxProblems)] {
		text := p.String()
		if p.Hint != "" {
			text += "; " + p.Hint
		}
		a.printLine("error: " + OneLine(text))
	}
	if more := len(problems) - maxProblems; more > 0 {
		a.printLine("error: " + Plural(int64(more), "more problem"))
	}
}
