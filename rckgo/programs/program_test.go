package programs

// program describes a test program and its expected behaviour.
type program struct {
	name         string // directory
	style        string // value of the -style flag
	group        bool   // commits group offsets
	partial      bool   // consumes only a subset of the records
	keepsMarkers bool   // keeps control records, so kgo also commits past markers
	exactOffsets bool   // commits the last record's offset plus one in both variants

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
		{name: "offsets", partial: true},
		{name: "patterns", group: true, keepsMarkers: true},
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
		commitStyle("auto"),
		commitStyle("greedy"),
		commitStyle("marks"),
		commitStyle("records"),
		commitStyle("uncommitted"),
		withExactOffsets(commitStyle("kadm")),
		{name: "producer", output: true, writesOnly: true},
		withExactOffsets(program{name: "copier", group: true, output: true}),
	}
}

// commitStyle returns a commitstyles program. It needs one edit, because
// kadm.NewClient takes a *kgo.Client.
func commitStyle(style string) program {
	return program{
		name: "commitstyles", style: style, group: true,
		edits: []edit{{"main.go", "kadm.NewClient(client)", "kadm.NewClient(client.Kgo())"}},
	}
}

// withExactOffsets flags a program that commits explicit offsets or commits
// through kgo's consumer.
func withExactOffsets(p program) program {
	p.exactOffsets = true
	return p
}
