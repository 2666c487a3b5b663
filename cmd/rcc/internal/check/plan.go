package check

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
)

// planSchema identifies the JSON output of rcc check plan.
const planSchema = "readcommitted.check-plan/1"

// userPlaceholder appears in kafka-acls commands when the username is unknown.
const userPlaceholder = "NAME"

// Plan describes a run before it starts: its scenarios, duration, resources and
// ACLs.
type Plan struct {
	Schema      string                    `json:"schema"`
	Suite       string                    `json:"suite_version"`
	Profile     string                    `json:"profile"`
	Cluster     *conformance.Cluster      `json:"cluster,omitempty"` // nil if no cluster was contacted
	Scenarios   []string                  `json:"scenarios"`
	Skipped     map[string]string         `json:"skipped"`               // skip reason by ID
	Time        time.Duration             `json:"time_ns"`               // estimate that ignores MaxTime
	MaxTime     time.Duration             `json:"max_time_ns,omitempty"` // --max-time
	ReadBytes   int64                     `json:"reads_bytes,omitempty"` // estimate; set only with --rate
	Footprint   conformance.Footprint     `json:"makes"`
	Unmeasured  []string                  `json:"not_counted"`                  // scenarios without a recorded footprint
	Disruptive  []string                  `json:"takes_brokers_away,omitempty"` // scenarios that stop or pause brokers
	Prefix      string                    `json:"prefix"`
	Leftovers   []string                  `json:"leaves"` // resources that remain after the run
	Permissions []conformance.RightNeeded `json:"rights"`
	ACLs        []string                  `json:"acls"`

	selectedByID bool
	reuse        bool
	rate         float64
	brokers      string
	command      string
	user         string
}

func newPlanCommand(a *cli.App) *cobra.Command {
	f := newPlanFlags()
	cmd := &cobra.Command{
		Use:   "plan [ID...]",
		Short: "print the plan of a run without modifying the cluster",
		Long: `Print the plan of a run: its scenarios and duration, the resources that it creates
and leaves behind, the ACLs it needs, and the effect of each missing ACL. Given a
broker address, the plan also shows which scenarios would be skipped on that
cluster. The cluster is not modified.`,
		Example: `  rcc check plan -b kafka-1:9092
  rcc check plan A L-07`,
		Args: validateArgs(f),
		RunE: func(cmd *cobra.Command, _ []string) error { return printPlan(cmd.Context(), a, f) },
	}
	f.register(cmd.Flags())
	return cmd
}

func printPlan(ctx context.Context, a *cli.App, f *planFlags) error {
	examination, seeds, err := examine(ctx, a, f)
	if err != nil {
		return err
	}
	a.FlushNotes()
	plan := newPlan(a, examination, f, seeds, false)
	return a.WriteOutput(func(w io.Writer) error {
		if a.WantJSON() {
			return cli.WriteJSON(w, plan)
		}
		_, err := io.WriteString(w, plan.text())
		return err
	})
}

// newPlan builds the plan of a run. keep is the value of --keep.
func newPlan(a *cli.App, e *conformance.Examination, f *planFlags, seeds []string, keep bool) *Plan {
	p := &Plan{
		Schema: planSchema, Suite: conformance.SuiteVersion, Profile: f.profile.Value,
		Cluster: e.Cluster, Scenarios: []string{}, Skipped: map[string]string{}, Unmeasured: []string{},
		Time: e.Time(), MaxTime: f.maxTime, rate: f.rate, Prefix: conformance.NamePrefix, Permissions: e.Rights(),
		selectedByID: len(f.ids) > 0, reuse: f.reuseTopics, brokers: "HOST:PORT", user: a.Config.User,
	}
	if len(seeds) > 0 {
		p.brokers = strings.Join(seeds, ",")
	}
	if p.user == "" {
		p.user = userPlaceholder
	}
	for _, scenario := range e.Scenarios {
		if scenario.Skipped != "" {
			p.Skipped[scenario.ID] = scenario.Skipped
			continue
		}
		p.Scenarios = append(p.Scenarios, scenario.ID)
		if scenario.TakesBrokersAway() {
			p.Disruptive = append(p.Disruptive, scenario.ID)
		}
	}
	footprint, unmeasured := e.Makes()
	p.Footprint = footprint
	p.Footprint.Requests = nil
	p.Unmeasured = append(p.Unmeasured, unmeasured...)
	p.applyRate()
	p.ACLs = p.aclCommands()
	p.Leftovers = p.leftovers(keep, footprint.Requests)
	p.command = runCommandLine(a, f, strings.Join(f.ids, " "), false, append(f.wholeRunArgs(), "--yes")...)
	return p
}

// readAmplification is the approximate ratio of bytes read to bytes written. A
// run of the standard profile wrote 52 MB and read 320 MB.
const readAmplification = 6

// applyRate extends the estimated duration to account for --rate.
func (p *Plan) applyRate() {
	if p.rate > 0 {
		p.ReadBytes = readAmplification * p.Footprint.Bytes
		p.Time = max(p.Time, time.Duration(float64(p.ReadBytes)/(p.rate*1e6)*float64(time.Second)))
	}
}

// leftovers describes the resources that remain after a run that sends the given requests.
func (p *Plan) leftovers(keep bool, requests []string) []string {
	lines := []string{}
	switch {
	case len(p.Scenarios) == 0:
		return lines
	case keep:
		lines = append(lines, "all created resources, because of --keep")
	default:
		if p.lacksAPI("DeleteTopics") {
			lines = append(lines, "the topics, because the cluster does not support DeleteTopics")
		}
		lines = append(lines, "the transactional IDs, with no open transaction; clients cannot delete them, and they expire after transactional.id.expiration.ms (7 days by default)")
	}
	if slices.Contains(requests, "ShareFetch") {
		lines = append(lines, "records in __share_group_state; the cluster creates this topic if it does not exist")
	}
	return append(lines, "records in __transaction_state and __consumer_offsets; the cluster creates these topics if they do not exist")
}

// aclCommands returns the kafka-acls commands that grant the required ACLs, one
// per resource type.
func (p *Plan) aclCommands() []string {
	lines := []string{}
	for _, kind := range []string{"topic", "group", "transactional-id", "cluster"} {
		var operations []string
		for _, r := range p.Permissions {
			if r.Resource == kind {
				operations = append(operations, "--operation "+r.Operation)
			}
		}
		if len(operations) == 0 {
			continue
		}
		resource := "--" + kind + " " + p.Prefix + " --resource-pattern-type prefixed"
		if kind == "cluster" {
			resource = "--cluster"
		}
		lines = append(lines, fmt.Sprintf("kafka-acls --bootstrap-server %s --add --allow-principal User:%s %s %s",
			p.brokers, p.user, resource, strings.Join(operations, " ")))
	}
	return lines
}

func (p *Plan) text() string {
	var b strings.Builder
	row := func(name, format string, args ...any) {
		fmt.Fprintf(&b, "%-10s  %s\n", name, fmt.Sprintf(format, args...))
	}
	row("cluster", "%s", p.clusterLine())
	row("scenarios", "%s", p.scenariosLine())
	for i, line := range skippedLines(p.Skipped) {
		row([]string{"skipped", ""}[min(i, 1)], "%s", line)
	}
	if len(p.Scenarios) == 0 {
		fmt.Fprintf(&b, "\nnothing would run: %s\n", p.emptyPlanHint())
		return b.String()
	}
	row("time", "about %s on a low-latency network", formatEstimate(p.Time))
	for _, line := range p.timeNotes() {
		row("", "%s", line)
	}
	row("creates", "%s", p.footprintLine())
	if len(p.Unmeasured) > 0 {
		row("", "not included: %s", strings.Join(p.Unmeasured, " "))
	}
	if len(p.Disruptive) > 0 {
		row("brokers", "stopped, killed or paused through the hook by %s;", strings.Join(p.Disruptive, " "))
		row("", "stopped brokers are restarted after each scenario")
	}
	if p.reuse {
		row("", "--reuse-topics: fewer topics, with %d partitions per shared topic", conformance.SharedPartitions)
	}
	row("names", "all start with %s<run ID>-; your own topics, groups and transactional IDs", p.Prefix)
	row("", "are never written to, changed or deleted")
	for i, leftover := range p.Leftovers {
		for j, line := range cli.Wrap(strings.Fields(leftover), " ", planWidth) {
			row([]string{"leaves", ""}[min(i+j, 1)], "%s", line)
		}
	}
	fmt.Fprintf(&b, "\nrequired ACLs, if the cluster uses an authorizer (not verified for %s)\n", p.userName())
	for _, line := range p.ACLs {
		b.WriteString("  " + line + "\n")
	}
	b.WriteString("\neffect of each missing ACL\n")
	for _, r := range p.Permissions {
		fmt.Fprintf(&b, "  %-15s  %-19s  %s\n", r.Operation, "on "+r.Resource, p.effectOfMissing(r))
	}
	fmt.Fprintf(&b, "\ncommand  %s\n", p.command)
	return b.String()
}

// planWidth is the width at which plan text wraps.
const planWidth = 78

func (p *Plan) userName() string {
	if p.user == userPlaceholder {
		return "your user"
	}
	return p.user
}

// timeNotes explains how --rate and --max-time affect the duration.
func (p *Plan) timeNotes() []string {
	var lines []string
	if p.rate > 0 {
		lines = append(lines, fmt.Sprintf("--rate %g: the run reads about %s", p.rate, cli.FormatBytes(p.ReadBytes)))
	}
	if p.MaxTime > 0 {
		line := fmt.Sprintf("--max-time %s: scenarios not started by then are skipped", checkreport.ShortDuration(p.MaxTime))
		if p.Time > p.MaxTime {
			line += "; the estimate exceeds this limit"
		}
		lines = append(lines, line)
	}
	return lines
}

// emptyPlanHint explains why no scenario would run, and which flags would help.
func (p *Plan) emptyPlanHint() string {
	reasons := map[string]bool{}
	for _, reason := range p.Skipped {
		reasons[reason] = true
	}
	var parts []string
	if reasons[conformance.ReasonNoHook] {
		parts = append(parts, "pass --hook 'COMMAND {action} {broker}'")
	}
	if reasons[conformance.ReasonNoAdmin] {
		parts = append(parts, "pass --allow-admin")
	}
	if len(parts) == 0 {
		return "the cluster does not meet the scenarios' prerequisites; see: rcc check list --help"
	}
	return strings.Join(parts, "; ")
}

func (p *Plan) clusterLine() string {
	if p.Cluster == nil {
		return "not contacted; pass -b HOST:PORT to see which scenarios it supports"
	}
	return fmt.Sprintf("%s at %s, %s", p.Cluster.ID, p.brokers, checkreport.DescribeCluster(p.Cluster))
}

func (p *Plan) scenariosLine() string {
	chosen := "profile " + p.Profile
	if p.selectedByID {
		chosen = "selected by ID"
	}
	return fmt.Sprintf("%d to run, %d skipped (%s, suite %s)", len(p.Scenarios), len(p.Skipped), chosen, p.Suite)
}

func (p *Plan) footprintLine() string {
	return fmt.Sprintf("up to %s with %s, %s, %s; %s of records",
		cli.Plural(int64(p.Footprint.Topics), "topic"), cli.Plural(int64(p.Footprint.Partitions), "partition"),
		cli.Plural(int64(p.Footprint.TransactionalIDs), "transactional ID"), cli.Plural(int64(p.Footprint.Groups), "group"), cli.FormatBytes(p.Footprint.Bytes))
}

// effectOfMissing describes how the run changes if an ACL is missing.
func (p *Plan) effectOfMissing(r conformance.RightNeeded) string {
	var parts []string
	switch {
	case len(r.Without) == 0:
	case len(r.Without) == len(p.Scenarios):
		parts = append(parts, "every scenario is skipped")
	case 2*len(r.Without) > len(p.Scenarios):
		rest := slices.DeleteFunc(slices.Clone(p.Scenarios), func(id string) bool { return slices.Contains(r.Without, id) })
		parts = append(parts, "every scenario is skipped except "+strings.Join(rest, " "))
	default:
		parts = append(parts, "skipped: "+strings.Join(r.Without, " "))
	}
	if r.Or != "" {
		parts = append(parts, "since Kafka 3.8, "+r.Or+" is also sufficient")
	}
	if r.Operation == "Delete" {
		parts = append(parts, r.Resource+"s are not deleted")
	}
	if len(parts) == 0 {
		return "the report has less detail"
	}
	return strings.Join(parts, "; ")
}

// skippedLines groups the skipped scenarios by reason.
func skippedLines(skipped map[string]string) []string {
	var lines, reasons []string
	ids := map[string][]string{}
	for _, s := range conformance.Scenarios() {
		reason := skipped[s.ID]
		if reason == "" {
			continue
		}
		if ids[reason] == nil {
			reasons = append(reasons, reason)
		}
		ids[reason] = append(ids[reason], s.ID)
	}
	for _, reason := range reasons {
		lines = append(lines, reason+": "+strings.Join(ids[reason], " "))
	}
	return lines
}

// formatEstimate rounds d to whole seconds, minutes or hours.
func formatEstimate(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", max(1, int(d.Round(time.Second).Seconds())))
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", int(d.Round(time.Minute).Minutes()))
	}
	return fmt.Sprintf("%d h", int(d.Round(time.Hour).Hours()))
}

// lacksAPI reports whether the cluster is known not to support a request type.
func (p *Plan) lacksAPI(request string) bool {
	if p.Cluster == nil {
		return false
	}
	_, ok := p.Cluster.Versions[request]
	return !ok
}
