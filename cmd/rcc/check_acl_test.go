package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/check"
	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

var allACLs = flag.Bool("rights.all", false, "test each missing ACL against all standard and extended scenarios instead of a sample; takes half an hour")

var (
	aclResources = map[string]kmsg.ACLResourceType{
		"topic": kmsg.ACLResourceTypeTopic, "group": kmsg.ACLResourceTypeGroup,
		"transactional-id": kmsg.ACLResourceTypeTransactionalId, "cluster": kmsg.ACLResourceTypeCluster,
	}
	aclOperations = map[string]kmsg.ACLOperation{
		"Create": kmsg.ACLOperationCreate, "Delete": kmsg.ACLOperationDelete, "Read": kmsg.ACLOperationRead,
		"Write": kmsg.ACLOperationWrite, "Alter": kmsg.ACLOperationAlter, "Describe": kmsg.ACLOperationDescribe,
		"DescribeConfigs": kmsg.ACLOperationDescribeConfigs, "AlterConfigs": kmsg.ACLOperationAlterConfigs,
		"ClusterAction": kmsg.ACLOperationClusterAction,
	}
)

// asAlice appends the arguments that authenticate as alice.
func asAlice(cluster *kfake.Cluster, args ...string) []string {
	return append(args, "-b", cluster.ListenAddrs()[0], "-X", "security.protocol=SASL_PLAINTEXT",
		"-X", "sasl.mechanism=PLAIN", "-X", "sasl.username=alice", "-X", "sasl.password=secret")
}

// restrictedUser creates a user with exactly the given permissions and returns
// the rcc arguments that authenticate as that user.
type restrictedUser func(t *testing.T, permissions []conformance.Right) []string

func restrictedFakeUser(t *testing.T, permissions []conformance.Right) []string {
	t.Helper()
	var acls []kfake.ACL
	for _, r := range permissions {
		acl := kfake.ACL{
			Resource: aclResources[r.Resource], Operation: aclOperations[r.Operation], Allow: true,
			Name: conformance.NamePrefix, Pattern: kmsg.ACLResourcePatternTypePrefixed,
		}
		require.NotZero(t, acl.Resource, r.Resource)
		require.NotZero(t, acl.Operation, r.Operation)
		if r.Resource == "cluster" {
			acl.Name = "kafka-cluster"
			acl.Pattern = kmsg.ACLResourcePatternTypeLiteral
		}
		acls = append(acls, acl)
	}
	cluster := newKfake(t, kfake.EnableSASL(), kfake.EnableACLs(), kfake.Superuser("PLAIN", "admin", "admin"),
		kfake.User("PLAIN", "alice", "secret", acls...))
	return asAlice(cluster)
}

// userArgs returns the arguments that authenticate as u.
func userArgs(c *kafkatest.SecuredCluster, u kafkatest.User) []string {
	args := []string{"-b", c.ListenerAddrs(kafkatest.SASL)[0]}
	for _, line := range scramLines("SASL_PLAINTEXT", "SCRAM-SHA-512", u) {
		args = append(args, "-X", line)
	}
	return args
}

func restrictedRealUser(c *kafkatest.SecuredCluster) restrictedUser {
	return func(t *testing.T, permissions []conformance.Right) []string {
		t.Helper()
		user := c.User(t)
		for _, r := range permissions {
			b := kadm.NewACLs().Allow("User:" + user.Name).AllowHosts("*").Operations(aclOperations[r.Operation])
			switch r.Resource {
			case "topic":
				b = b.ResourcePatternType(kadm.ACLPatternPrefixed).Topics(conformance.NamePrefix)
			case "group":
				b = b.ResourcePatternType(kadm.ACLPatternPrefixed).Groups(conformance.NamePrefix)
			case "transactional-id":
				b = b.ResourcePatternType(kadm.ACLPatternPrefixed).TransactionalIDs(conformance.NamePrefix)
			default:
				b = b.ResourcePatternType(kadm.ACLPatternLiteral).Clusters()
			}
			_, err := c.Admin().CreateACLs(t.Context(), b)
			require.NoError(t, err)
			require.Eventually(t, func() bool { // ACLs propagate asynchronously from the controller
				known, err := c.Admin().DescribeACLs(t.Context(), b)
				return err == nil && len(known) == 1 && len(known[0].Described) > 0
			}, kafkatest.Timeout, kafkatest.Timeout/500)
		}
		return userArgs(c, user)
	}
}

func TestCheckNeedsPlannedACLs(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs the checker once for each ACL")
	t.Parallel()
	requirePlanACLs(t, restrictedFakeUser, aclScenarios)
}

func TestRealCheckNeedsPlannedACLs(t *testing.T) {
	kafkatest.SkipIfSampling(t, "repeats TestCheckNeedsPlannedACLs on real Kafka")
	if !*allACLs {
		requirePlanACLs(t, restrictedRealUser(kafkatest.Secured(t, kafkatest.Config{})), aclScenarios)
		return
	}
	t.Run("standard", func(t *testing.T) {
		requirePlanACLs(t, restrictedRealUser(kafkatest.Secured(t, kafkatest.Config{})), []string{"--profile", "standard"})
	})
	t.Run("extended", func(t *testing.T) { // only the scenarios that standard lacks
		selection := []string{"--allow-admin"}
		for _, s := range conformance.Scenarios() {
			if s.Profile == conformance.Extended {
				selection = append(selection, s.ID)
			}
		}
		requirePlanACLs(t, restrictedRealUser(kafkatest.Secured(t, kafkatest.Config{Nodes: 3, Racks: []string{"a", "b", "c"}})), selection)
	})
}

func TestRealShareCheckNeedsPlannedACLs(t *testing.T) {
	kafkatest.SkipIfSampling(t, "runs the checker once for each ACL")
	c := kafkatest.Secured(t, kafkatest.Config{Version: localkafka.DefaultVersion})
	requirePlanACLs(t, restrictedRealUser(c), []string{"G-03", "G-08", "G-12"})
}

// requirePlanACLs verifies that the plan's ACLs are sufficient, and that
// removing each one skips exactly the scenarios that the plan predicts.
func requirePlanACLs(t *testing.T, newUser restrictedUser, selection []string) {
	plan := planOf(t, selection, newUser(t, nil))
	var all []conformance.Right
	for _, r := range plan.Permissions {
		all = append(all, r.Right)
	}
	fullCode, full := checkResults(t, selection, newUser(t, all))
	require.Contains(t, []int{cli.ExitOK, cli.ExitFindings}, fullCode) // kfake has known failures
	for _, r := range plan.Permissions {
		t.Run(r.Operation+" on "+r.Resource, func(t *testing.T) {
			t.Parallel()
			r, rest := revokeACL(r, plan.Permissions)
			code, results := checkResults(t, selection, newUser(t, rest))
			if fullCode == cli.ExitOK {
				required := slices.ContainsFunc(r.Without, func(id string) bool { return conformance.Find(id).Class.Required() })
				require.Equal(t, required, code == cli.ExitUndecided, "exit code %d", code)
			}
			require.Len(t, results, len(full))
			require.Empty(t, unexpectedOutcomes(r, full, results))
		})
	}
}

// revokeACL removes r and its alternative from all. It returns r with every
// scenario that must then be skipped, and the remaining permissions.
func revokeACL(r conformance.RightNeeded, all []conformance.RightNeeded) (lost conformance.RightNeeded, rest []conformance.Right) {
	for _, other := range all {
		switch {
		case other.Right == r.Right:
		case other.Resource == r.Resource && other.Operation == r.Or:
			r.Without = slices.Concat(r.Without, other.Without)
		default:
			rest = append(rest, other.Right)
		}
	}
	return r, rest
}

// unexpectedOutcomes lists the scenarios whose outcome without r differs from
// the plan's prediction.
func unexpectedOutcomes(r conformance.RightNeeded, full, results map[string]conformance.Result) (lines []string) {
	for id, got := range results {
		expected := full[id].Outcome == got.Outcome
		if slices.Contains(r.Without, id) {
			expected = got.Outcome == conformance.Skip && got.Reason == conformance.ReasonNotAuthorized
		}
		if !expected {
			lines = append(lines, fmt.Sprintf("%s: %s %s, with all ACLs %s", id, got.Outcome, got.Reason, full[id].Outcome))
		}
	}
	slices.Sort(lines)
	return lines
}

func TestRealAlternativeACLIsSufficient(t *testing.T) {
	selection, newUser := []string{"--allow-admin", "M-05", "M-06", "M-07"}, restrictedRealUser(kafkatest.Secured(t, kafkatest.Config{}))
	var permissions []conformance.Right
	alternatives := 0
	for _, r := range planOf(t, selection, newUser(t, nil)).Permissions {
		if r.Or != "" {
			alternatives++
			r.Operation = r.Or
		}
		permissions = append(permissions, r.Right)
	}
	require.Equal(t, 1, alternatives)
	code, results := checkResults(t, selection, newUser(t, permissions))
	require.Equal(t, cli.ExitOK, code, "%+v", results)
}

func TestRealPlanCommandsWorkWithKafkaACLs(t *testing.T) {
	kafkatest.SkipIfSampling(t, "runs a Java tool for each ACL")
	c := kafkatest.Secured(t, kafkatest.Config{})
	user := c.User(t)
	plan := planOf(t, aclScenarios, userArgs(c, user))
	class := "org.apache.kafka.tools.AclCommand"
	if strings.HasPrefix(c.Local().Version(), "3.") {
		class = "kafka.admin.AclCommand"
	}
	for _, line := range plan.ACLs {
		words := strings.Fields(strings.ReplaceAll(line, c.ListenerAddrs(kafkatest.SASL)[0], c.Addrs()[0]))
		require.Equal(t, "kafka-acls", words[0])
		require.Contains(t, words, "User:"+user.Name)
		out, err := c.Local().Tool(t.Context(), class, words[1:]...)
		require.NoError(t, err, "%s\n%s", line, out)
	}
	code, results := checkResults(t, aclScenarios, userArgs(c, user))
	require.Equal(t, cli.ExitOK, code, "%+v", results)
}

func planOf(t *testing.T, selection, args []string) check.Plan {
	t.Helper()
	code, stdout, stderr := runCheck(t.Context(), slices.Concat([]string{"plan", "-J"}, selection, args)...)
	require.Equal(t, cli.ExitOK, code, stderr)
	var plan check.Plan
	require.NoError(t, json.Unmarshal([]byte(stdout), &plan))
	return plan
}

// aclScenarios together need every ACL of the standard profile. Running the
// whole profile would take minutes per ACL.
var aclScenarios = []string{"P-01", "P-05", "P-16", "L-01", "A-01", "M-01", "D-01", "D-02", "D-03", "F-01", "T-03", "C-05", "S-01", "O-09"}

// checkResults runs the selected scenarios and returns the exit code and the
// results by ID. -artifacts keeps the report.
func checkResults(t *testing.T, selection, args []string) (int, map[string]conformance.Result) {
	t.Helper()
	code, stdout, stderr := runCheck(t.Context(), slices.Concat([]string{"run", "--yes", "-J", "--report", filepath.Join(t.ArtifactDir(), "check.json")}, selection, args)...)
	require.NotContains(t, stdout+stderr, "ecret") // every test password contains this
	var report checkreport.Report
	require.NoError(t, json.Unmarshal([]byte(stdout), &report), stderr)
	results := map[string]conformance.Result{}
	for _, r := range report.Results {
		results[r.ID] = r
	}
	return code, results
}
