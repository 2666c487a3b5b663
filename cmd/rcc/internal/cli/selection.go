package cli

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// AllPartitions is the partition of an argument that names only a topic.
const AllPartitions = -1

// TopicPartition is a parsed TOPIC[/PARTITION] argument.
type TopicPartition struct {
	Topic     string
	Partition int32
}

var (
	topicName = regexp.MustCompile(`^[\w.-]{1,249}$`)
	// otherSpelling matches a partition as kafka-consumer-groups.sh and kcat write it.
	otherSpelling = regexp.MustCompile(`^([\w.-]{1,249})(?::(\d{1,10})| ?\[(\d{1,10})\])$`)
)

// IsTopicName reports whether Kafka accepts the name for a topic.
func IsTopicName(name string) bool { return topicName.MatchString(name) && name != "." && name != ".." }

// ParseTopicPartition parses TOPIC[/PARTITION], the spelling of every command.
func ParseTopicPartition(arg string) (TopicPartition, error) {
	if err := RejectBareProperty(arg); err != nil {
		return TopicPartition{}, err
	}
	topic, number, hasNumber := strings.Cut(arg, "/")
	partition, err := strconv.ParseUint(number, 10, 31)
	invalid := &UsageError{Err: fmt.Errorf("invalid argument %.300q, want TOPIC or TOPIC/PARTITION", arg)}
	invalid.Hint = SpellingHint(arg)
	switch {
	case invalid.Hint != "":
	case strings.Contains(arg, ","):
		invalid.Hint = "separate topics and partitions with spaces, as in: orders/0 orders/1 payments"
	case strings.Contains(arg, "@"):
		invalid.Hint = "only rcc explain, rcc txn abort and rcc txn commit take @OFFSET; to start a read at an offset, use --from"
	case !IsTopicName(topic):
		invalid.Hint = "a topic name has 1 to 249 ASCII letters, digits, dots, dashes and underscores"
	case !hasNumber:
		return TopicPartition{topic, AllPartitions}, nil
	case err == nil:
		return TopicPartition{topic, int32(partition)}, nil
	}
	return TopicPartition{}, invalid
}

// SpellingHint suggests TOPIC/PARTITION for another tool's spelling, or returns "".
func SpellingHint(arg string) string {
	if m := otherSpelling.FindStringSubmatch(arg); m != nil {
		return DidYouMean(m[1] + "/" + m[2] + m[3])
	}
	return ""
}

// CutOffset splits an argument that ends in @OFFSET.
func CutOffset(arg string) (before string, offset int64, ok bool) {
	at := strings.LastIndexByte(arg, '@')
	n, err := strconv.ParseUint(arg[at+1:], 10, 63)
	if at < 0 || err != nil {
		return "", 0, false
	}
	return arg[:at], int64(n), true
}

// Selection is the union of several TOPIC[/PARTITION] arguments.
type Selection struct {
	Topics     []string           // distinct, in the order of the arguments
	Partitions map[string][]int32 // sorted; no entry selects the whole topic
}

// ParseSelection parses TOPIC[/PARTITION] arguments. flag is the value of -p, which
// applies to each topic.
func ParseSelection(args []string, flag []int32) (Selection, error) {
	s := Selection{Partitions: make(map[string][]int32)}
	for _, arg := range args {
		tp, err := ParseTopicPartition(arg)
		if err != nil {
			return Selection{}, err
		}
		if tp.Partition != AllPartitions && len(flag) > 0 {
			return Selection{}, &UsageError{Err: errors.New("--partitions and TOPIC/PARTITION are mutually exclusive")}
		}
		s.Topics = append(s.Topics, tp.Topic)
		s.Partitions[tp.Topic] = append(s.Partitions[tp.Topic], tp.Partition)
	}
	s.Topics = Unique(s.Topics)
	for topic, list := range s.Partitions {
		slices.Sort(list)
		switch {
		case len(flag) > 0:
			s.Partitions[topic] = flag
		case list[0] == AllPartitions:
			delete(s.Partitions, topic)
		default:
			s.Partitions[topic] = slices.Compact(list)
		}
	}
	return s, nil
}

// Includes reports whether a partition of one of the topics is selected.
func (s Selection) Includes(topic string, partition int32) bool {
	_, found := slices.BinarySearch(s.Partitions[topic], partition)
	return found || len(s.Partitions[topic]) == 0
}
