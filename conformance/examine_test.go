package conformance

import (
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestRunIDEncodesStartTime(t *testing.T) {
	at := time.Now().Add(-7 * time.Hour).Truncate(time.Second)
	id := runIDAt(at)
	require.Regexp(t, regexp.MustCompile(`^[0-9a-f]{12}$`), id)
	require.NoError(t, Config{Options: []kgo.Opt{kgo.SeedBrokers("x:1")}, RunID: id}.validate())
	for _, rest := range []string{"a-01-tv1-0", "A-01-TV2-x3", "O-08"} {
		got, ok := runStartTime(NamePrefix + id + "-" + rest)
		require.True(t, ok, rest)
		require.True(t, got.Equal(at))
	}
	for _, name := range []string{
		"orders", "rcconf-", "rcconf-" + id, "rcconf-" + id + "-orders", "my-rcconf-" + id + "-a-01-tv1-0",
		"rcconf-" + id + "0-a-01-tv1-0", "rcconf-zzzzzzzz0000-a-01-tv1-0", "rcconf-" + id + "-a-01 x",
	} {
		_, ok := runStartTime(name)
		require.False(t, ok, name)
	}
}

func TestExaminePredictsSkips(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		config := Config{Options: c.Options(), RunID: NewRunID(), Profile: Smoke}
		examination, err := Examine(t.Context(), config)
		require.NoError(t, err)
		require.NotNil(t, examination.Cluster)
		report, err := Run(t.Context(), config)
		require.NoError(t, err)
		require.Len(t, report.Results, len(examination.Scenarios))
		for i, x := range examination.Scenarios {
			require.Equal(t, x.ID, report.Results[i].ID)
			if x.Skipped != "" {
				require.Equal(t, x.Skipped, report.Results[i].Reason, x.ID)
			}
		}
		require.Positive(t, examination.Time())
		require.NotEmpty(t, examination.Rights())
	})
}

func TestOutlineNeedsNoCluster(t *testing.T) {
	outline, err := Outline(Config{Select: []string{"a"}})
	require.NoError(t, err)
	require.Nil(t, outline.Cluster)
	require.Equal(t, "A-01", outline.Scenarios[0].ID)
	_, err = Outline(Config{Select: []string{"Z-99"}})
	require.ErrorContains(t, err, `"Z-99"`)
}

func TestRequiredScenariosAreSelected(t *testing.T) {
	outline, err := Outline(Config{Select: []string{"A-01"}, Require: []string{"L-02"}})
	require.NoError(t, err)
	require.Len(t, outline.Scenarios, 2)
}

func TestLeftoversAreFoundByNameAndAge(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		opts := c.Options()
		admin := c.Admin()
		old, young := runIDAt(time.Now().Add(-7*time.Hour)), NewRunID()
		for _, topic := range []string{
			"orders", "rcconf-orders", "rcconf-" + old, "rcconf-test0001-a-01-tv1-0",
			"rcconf-" + old + "-a-01-tv1-0", "rcconf-" + young + "-a-01-tv1-0",
		} {
			_, err := admin.CreateTopic(t.Context(), 1, 1, nil, topic)
			require.NoError(t, err)
		}
		group := "rcconf-" + old + "-o-01-g1"
		offsets := kadm.Offsets{}
		offsets.AddOffset("orders", 0, 0, -1)
		_, err := admin.CommitOffsets(t.Context(), group, offsets)
		require.NoError(t, err)

		producer, err := kgo.NewClient(append(opts, kgo.TransactionalID("rcconf-"+old+"-A-01-TV1-x1"))...)
		require.NoError(t, err)
		defer producer.Close()
		require.NoError(t, producer.BeginTransaction())
		require.NoError(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("open")}).FirstErr())

		l, err := FindLeftovers(t.Context(), opts, 6*time.Hour)
		require.NoError(t, err)
		defer l.Close()
		var found []string
		for _, f := range l.Found {
			found = append(found, f.Kind+" "+f.Name)
		}
		require.Equal(t, []string{
			"transactional ID rcconf-" + old + "-A-01-TV1-x1", "group " + group, "topic rcconf-" + old + "-a-01-tv1-0",
		}, found)
		require.Len(t, l.Younger, 1)
		require.Equal(t, young, l.Younger[0].RunID())

		require.Empty(t, l.Remove(t.Context()))
		topics, err := admin.ListTopics(t.Context())
		require.NoError(t, err)
		require.ElementsMatch(t, []string{
			"orders", "rcconf-orders", "rcconf-" + old, "rcconf-test0001-a-01-tv1-0", "rcconf-" + young + "-a-01-tv1-0",
		}, topics.Names())
		again, err := FindLeftovers(t.Context(), opts, 6*time.Hour)
		require.NoError(t, err)
		defer again.Close()
		require.Empty(t, again.Found)
	})
}

func TestScenarioPrerequisites(t *testing.T) {
	require.True(t, Find("R-04").TakesBrokersAway())
	require.True(t, Find("M-07").NeedsAdmin())
	require.False(t, Find("A-01").NeedsAdmin())
}

func TestForeignLeftoverHasNoRunID(t *testing.T) {
	for _, name := range []string{"", "orders", "rcconf-test0001-a-01-tv1-0"} {
		require.Empty(t, Leftover{Name: name}.RunID(), name)
	}
}
