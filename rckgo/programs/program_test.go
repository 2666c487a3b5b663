package programs

// program describes a test program and its expected behaviour.
type program struct {
	name  string // directory
	style string // value of the -style flag
	group bool   // commits group offsets
	some  bool   // consumes only a subset of the records
	sees  bool   // keeps control records, so kgo also commits past markers
	keeps bool   // commits the last record's offset plus one in both variants

	output     bool // produces to an output topic
	writesOnly bool // does not consume

	// edits lists the changes needed in addition to the import.
	edits []edit
}

func (p program) String() string {
	if p.style == "" {
		return p.name
	}
	return p.name + "-" + p.style
}

func programs() []program {
	return []program{
		{name: "polling"},
		{name: "runtimecontrol"},
		{name: "clienthooks"},
		{name: "offsets", some: true},
		{name: "patterns", group: true, sees: true},
		{name: "service", group: true},
		{name: "shared", group: true},
		{name: "dlq", group: true, output: true},
		{name: "workers", style: "auto", group: true},
		{name: "workers", style: "marks", group: true},
		{name: "workers", style: "manual", group: true},
		{name: "handover", style: "cooperative", group: true},
		{name: "handover", style: "eager", group: true},
		{name: "handover", style: "server", group: true},
		{name: "callbacks", group: true},
		{name: "kotelhooks", group: true},
		commits("auto"),
		commits("greedy"),
		commits("marks"),
		commits("records"),
		commits("uncommitted"),
		keeping(commits("kadm")),
		{name: "producer", output: true, writesOnly: true},
		keeping(program{name: "copier", group: true, output: true}),
	}
}

// commitStyle returns a commitstyles program. It needs one edit, because
// kadm.NewClient takes a *kgo.Client.
func commits(style string) program {
	return program{
		name: "commitstyles", style: style, group: true,
		edits: []edit{{"main.go", "kadm.NewClient(client)", "kadm.NewClient(client.Kgo())"}},
	}
}

// withExactOffsets flags a program that commits explicit offsets or commits
// through kgo's consumer.
func keeping(p program) program {
	p.keeps = true
	return p
}
