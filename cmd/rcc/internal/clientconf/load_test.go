package clientconf

import (
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

// mapReader returns a Sources.read function that serves files from a map.
func mapReader(files map[string]string) func(string) ([]byte, fs.FileMode, error) {
	return func(name string) ([]byte, fs.FileMode, error) {
		text, ok := files[name]
		if !ok {
			return nil, 0, fs.ErrNotExist
		}
		return []byte(text), 0o600, nil
	}
}

// load loads a properties file named "f" with the given content, then the
// arguments.
func load(file string, arguments ...string) (*Config, error) {
	return Load(Sources{Files: []string{"f"}, Arguments: arguments, read: mapReader(map[string]string{"f": file})})
}

// optValue returns the value of opt in a kgo client built from c.
func optValue(t *testing.T, c *Config, opt any) any {
	t.Helper()
	client, err := kgo.NewClient(c.Options()...)
	require.NoError(t, err)
	defer client.Close()
	return client.OptValue(opt)
}

func TestPropertiesBecomeOptions(t *testing.T) {
	c, err := load(`
		bootstrap.servers = a:9092, b ,[::1]:9093
		client.id=me
		client.rack=rack-1
		isolation.level=READ_COMMITTED
		fetch.min.bytes=2
		fetch.max.bytes=200000000
		fetch.wait.max.ms=123
		fetch.message.max.bytes=456
		socket.timeout.ms=7000
		socket.connection.setup.timeout.ms=8000
		metadata.max.age.ms=900
		connections.max.idle.ms=10000`)
	require.NoError(t, err)
	require.Equal(t, []string{"a:9092", "b", "[::1]:9093"}, c.Brokers)
	require.Equal(t, "read_committed", c.Isolation)
	require.Equal(t, "PLAINTEXT", c.Protocol)
	require.Equal(t, 8*time.Second, c.DialTimeout)
	require.Empty(t, c.Warnings)
	for _, want := range []struct{ opt, value any }{
		{kgo.ClientID, "me"},
		{kgo.Rack, "rack-1"},
		{kgo.FetchMinBytes, int32(2)},
		{kgo.FetchMaxBytes, int32(200_000_000)},
		{kgo.BrokerMaxReadBytes, int32(400_000_000)},
		{kgo.FetchMaxWait, 123 * time.Millisecond},
		{kgo.FetchMaxPartitionBytes, int32(456)},
		{kgo.RequestTimeoutOverhead, 7 * time.Second},
		{kgo.DialTimeout, 8 * time.Second},
		{kgo.MetadataMaxAge, 900 * time.Millisecond},
		{kgo.ConnIdleTimeout, 10 * time.Second},
	} {
		require.Equal(t, want.value, optValue(t, c, want.opt))
	}
}

func TestSourcePrecedence(t *testing.T) {
	files := mapReader(map[string]string{
		"1": "client.rack=first\nisolation.level=read_committed\nbootstrap.servers=a:1\nclient.rack=first again",
		"2": "client.rack=second\nbootstrap.servers=b:1",
	})
	c, err := Load(Sources{Files: []string{"1", "2"}, read: files})
	require.NoError(t, err)
	require.Equal(t, "second", optValue(t, c, kgo.Rack))
	require.Equal(t, []string{"b:1"}, c.Brokers)
	require.Equal(t, "read_committed", c.Isolation)

	c, err = Load(Sources{Files: []string{"1"}, read: files, Arguments: []string{
		"client.rack=third", "client.rack=fourth", "metadata.broker.list=c:1", "isolation.level=",
	}})
	require.NoError(t, err)
	require.Equal(t, "fourth", optValue(t, c, kgo.Rack))
	require.Equal(t, []string{"c:1"}, c.Brokers)
	require.Empty(t, c.Isolation, "an empty value unsets the property")
}

func TestLaterSourceReplacesAlternativeForm(t *testing.T) {
	jaas := `sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="bob" password="b";`
	c, err := load("security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n"+jaas, "sasl.username=alice", "sasl.password=a")
	require.NoError(t, err)
	require.Equal(t, "alice", c.User)

	c, err = load("security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username=alice\nsasl.password=a", jaas)
	require.NoError(t, err)
	require.Equal(t, "bob", c.User)

	_, err = load("security.protocol=SSL\nssl.ca.location=/missing", "ssl.ca.pem="+readStore(t, "cert.pem"))
	require.NoError(t, err)
}

func TestInvalidProperties(t *testing.T) {
	for _, tt := range []struct {
		name, file string
		arguments  []string
		want       string
	}{
		{"not a client's file", "clientid=a", nil, "f:1: unknown property; did you mean client.id?"},
		{"binary", "a=\x00b", nil, "f: contains NUL bytes: not a text file, UTF-32, or UTF-16 without a byte order mark; save it as UTF-8"},
		{"unknown argument", "", []string{"client.ide=b"}, "-X client.ide: unknown property; did you mean client.id?"},
		{
			"possible secrets are not quoted", "MIIEvQIBADANBg=\nuser name\nx.Y=1", nil,
			"f:1: unknown property\nf:2: unknown property\nf:3: unknown property",
		},
		{"refused", "ssl.crl.location=a", nil, "f:1: ssl.crl.location: not supported; certificate revocation lists are not checked"},
		{"group", "", []string{"group.id=g"}, "-X group.id: has no effect on this command; set the consumer group with -g GROUP"},
		{"start", "", []string{"auto.offset.reset=earliest"}, "-X auto.offset.reset: has no effect on this command; set the start position with --from start, end, OFFSET, +N, -N or @TIME"},
		{"number", "fetch.min.bytes=-1\nfetch.max.wait.ms=many", nil, "f:1: fetch.min.bytes: want a number from 1 to 2147483647\nf:2: fetch.max.wait.ms: want a number from 10 to 300000"},
		{"receive", "fetch.max.bytes=2000\nreceive.message.max.bytes=1999", nil, "f:2: receive.message.max.bytes: must be at least fetch.max.bytes (2000)"},
		{"brokers", "bootstrap.servers=a:b", nil, "f:1: bootstrap.servers: want HOST:PORT,..."},
		{"brokers with a URL", "bootstrap.servers=https://a:1", nil, "f:1: bootstrap.servers: want HOST:PORT,...; remove the URL scheme and set security.protocol instead"},
		{"a port after a space", "bootstrap.servers=a 9092", nil, "f:1: bootstrap.servers: want HOST:PORT,..."},
		{"argument out of range", "", []string{"connections.max.idle.ms=-1"}, "-X connections.max.idle.ms: want a number from 100 to 900000"},
		{"group argument", "", []string{"session.timeout.ms=6000"}, "-X session.timeout.ms: has no effect on this command; it applies to rcc consume -g GROUP"},
		{"isolation", "isolation.level=commited", nil, "f:1: isolation.level: want read_committed, read_uncommitted"},
		{"client.id", "client.id=" + strings.Repeat("a", 257), nil, "f:1: client.id: longer than 256 bytes"},
		{"protocol", "security.protocol=TLS", nil, "f:1: security.protocol: want PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"},
		{
			"ordered by source and line", "security.protocol=SASL_SSL\nsasl.mechanism=GSSAPI\nfetch.min.bytes=x",
			[]string{"linger.ms=1", "fetch.max.bytes=x"},
			"f:2: sasl.mechanism: GSSAPI is not supported; use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, AWS_MSK_IAM, or a client certificate (security.protocol SSL)\n" +
				"f:3: fetch.min.bytes: want a number from 1 to 2147483647\n" +
				"-X linger.ms: has no effect on this command; remove this producer setting\n" +
				"-X fetch.max.bytes: want a number from 1 to 536870912",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := Load(Sources{
				Files: []string{"f"}, Arguments: tt.arguments, read: mapReader(map[string]string{"f": tt.file}),
				Suggest: func(word string, _ []string) string {
					if strings.HasPrefix(word, "client") {
						return "client.id"
					}
					return ""
				},
			})
			require.Equal(t, tt.want, withHints(err))
		})
	}
}

// withHints formats the problems in err, each followed by its hint.
func withHints(err error) string {
	e, ok := err.(*Error) //nolint:errorlint // never wrapped
	if !ok {
		return "no problem"
	}
	var lines []string
	for _, p := range e.Problems {
		line := p.String()
		if p.Hint != "" {
			line += "; " + p.Hint
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

func TestInapplicableFilePropertiesAreIgnored(t *testing.T) {
	c, err := load("group.id=g\nlinger.ms=5\nclient.id=me\nlog.thread.name=true\nlinger.ms=6\nschema.registry.basic.auth.user.info=u:p\nsasl.kerberos.service.name=kafka")
	require.NoError(t, err)
	require.Equal(t, []Ignored{{File: "f", Keys: []string{
		"group.id", "linger.ms", "log.thread.name", "sasl.kerberos.service.name", "schema.registry.basic.auth.user.info",
	}}}, c.Ignored)
}

func TestNumbersInFilesAreBounded(t *testing.T) {
	c, err := load("connections.max.idle.ms=-1\nfetch.wait.max.ms=0\nreceive.message.max.bytes=1000512\nsasl.mechanism=GSSAPI")
	require.NoError(t, err)
	require.Equal(t, 15*time.Minute, optValue(t, c, kgo.ConnIdleTimeout))
	require.Equal(t, int32(1_000_000), optValue(t, c, kgo.FetchMaxBytes))
	require.Len(t, c.Ignored, 1)
	require.Equal(t, "f: ignoring unused properties: sasl.mechanism; fetch.wait.max.ms is set to 10, the nearest supported value; "+
		"connections.max.idle.ms is set to 900000, the nearest supported value", c.Ignored[0].String())
}

func TestLibrdkafkaOnlySpellings(t *testing.T) {
	c, err := load("fetch.min.bytes=0x1000\nssl.curves.list=P-256\nssl.providers=default\nssl.sigalgs.list=RSA+SHA256")
	require.NoError(t, err)
	require.EqualValues(t, 4096, optValue(t, c, kgo.FetchMinBytes))
	require.Equal(t, []string{"ssl.curves.list", "ssl.providers", "ssl.sigalgs.list"}, c.Ignored[0].Keys)
}

func TestAddressSchemes(t *testing.T) {
	const credentials = "\nsasl.mechanism=scram_sha_256\nsasl.username=a\nsasl.password=b"
	for _, tt := range []struct{ file, flag, env, want string }{
		{"bootstrap.servers=SASL_SSL://a:1 b:1/" + credentials, "", "", "f:1: bootstrap.servers: want HOST:PORT,..."},
		{"bootstrap.servers=SASL_SSL://a:1/ b:1" + credentials, "", "", "SASL_SSL"},
		{"security.protocol=sasl-ssl" + credentials, "sasl_ssl://a:1", "", "SASL_SSL"},
		{"", "", "SSL://a:1", "SSL"},
		{"", "a:1", "SSL://a:1", "PLAINTEXT"},
		{"bootstrap.servers=a:1", "", "SSL://a:1", "PLAINTEXT"},
		{"bootstrap.servers=SSL://a:1", "b:1", "", "SSL"},
		{"bootstrap.servers=INTERNAL://a:1", "", "", "PLAINTEXT"},
		{"security.protocol=SSL", "PLAINTEXT://a:1", "", "SSL; the scheme PLAINTEXT:// is ignored: security.protocol is SSL"},
		{"security.protocol=PLAINTEXT", "SASL_SSL://a:1", "", "broker address: the scheme asks for TLS, but security.protocol is PLAINTEXT"},
		{"", "kafka+ssl://a:1", "", "broker address: the scheme asks for TLS, but security.protocol is PLAINTEXT"},
		{"", "PLAINTEXT://a:1,SSL://b:1", "", "broker address: the schemes PLAINTEXT:// and SSL:// contradict each other"},
		{"", "SASL_SSL://a:1", "", "broker address: SASL_SSL needs sasl.mechanism"},
	} {
		c, err := Load(Sources{Files: []string{"f"}, Brokers: strings.Fields(tt.flag), DefaultBrokers: tt.env, read: mapReader(map[string]string{"f": tt.file})})
		if err != nil {
			require.EqualError(t, err, tt.want)
			continue
		}
		require.Equal(t, tt.want, strings.Join(append([]string{c.Protocol}, c.Warnings...), "; "), tt)
	}
	require.Equal(t, []string{"a:1", "b", "[::1]:2"}, SplitAddresses("SSL://a:1/, b", " ssl://[::1]:2,"))
}

func TestGroupProperties(t *testing.T) {
	loadGroup := func(file string) (*Config, error) {
		return Load(Sources{Files: []string{"f"}, Group: true, read: mapReader(map[string]string{"f": file})})
	}
	const file = "session.timeout.ms=6000\nmax.poll.interval.ms=7000\nauto.commit.interval.ms=800\ngroup.instance.id=one\n" +
		"partition.assignment.strategy=org.apache.kafka.clients.consumer.RoundRobinAssignor, com.example.Custom,cooperative-sticky"
	c, err := loadGroup(file)
	require.NoError(t, err)
	require.Equal(t, 6*time.Second, optValue(t, c, kgo.SessionTimeout))
	require.Equal(t, 2*time.Second, optValue(t, c, kgo.HeartbeatInterval))
	require.Equal(t, 7*time.Second, optValue(t, c, kgo.RebalanceTimeout))
	require.Equal(t, 800*time.Millisecond, optValue(t, c, kgo.AutoCommitInterval))
	require.Equal(t, "one", optValue(t, c, kgo.InstanceID))
	require.Contains(t, strings.Join(c.Warnings, "\n"), "group.instance.id fences any consumer with the same ID")
	require.Equal(t, []kgo.GroupBalancer{kgo.RoundRobinBalancer(), kgo.CooperativeStickyBalancer()}, optValue(t, c, kgo.Balancers))
	require.Contains(t, c.Ignored[0].String(), "partition.assignment.strategy skips assignors other than")

	c, err = load(file)
	require.NoError(t, err)
	require.Empty(t, c.Options())
	require.Len(t, c.Ignored[0].Keys, 5)

	c, err = loadGroup("group.protocol=CONSUMER\ngroup.remote.assignor=range")
	require.NoError(t, err)
	require.Equal(t, true, optValue(t, c, kgo.ServerSideBalancer))
	require.Equal(t, []kgo.GroupBalancer{kgo.RangeBalancer()}, optValue(t, c, kgo.Balancers))

	_, err = loadGroup("session.timeout.ms=6000\nheartbeat.interval.ms=6000")
	require.EqualError(t, err, "f:2: heartbeat.interval.ms: must be less than session.timeout.ms (6000)")
}

func TestFileThatDisablesCommitsIsMentionedInAGroup(t *testing.T) {
	for _, test := range []struct{ first, second, want string }{
		{"enable.auto.commit=false", "", "first: enable.auto.commit"},
		{"enable.auto.commit = FALSE ", "client.id=me", "first: enable.auto.commit"},
		{"auto.commit.enable=0", "", "first: auto.commit.enable"},
		{"enable.auto.commit=true", "enable.auto.commit=false", "second: enable.auto.commit"},
		{"enable.auto.commit=false", "enable.auto.commit=false", "second: enable.auto.commit"},
		{"enable.auto.commit=false", "enable.auto.commit=true", ""},
		{"enable.auto.commit=false\nenable.auto.commit=tRUE ", "", ""},
		{"auto.commit.enable=false", "enable.auto.commit=1", ""},
		{"enable.auto.commit=", "", ""},
		{"group.id=billing", "", ""},
	} {
		for _, group := range []bool{true, false} {
			files := mapReader(map[string]string{"first": test.first, "second": test.second})
			c, err := Load(Sources{Files: []string{"first", "second"}, Group: group, read: files})
			require.NoError(t, err, test)
			require.Equal(t, group && test.want != "", c.NoCommits, test)
			if !c.NoCommits {
				require.Empty(t, c.Warnings, test)
				continue
			}
			require.Len(t, c.Warnings, 1, test)
			file, key, _ := strings.Cut(test.want, ": ")
			require.Contains(t, c.Warnings[0], file+": rcc commits nothing, because "+key+" is false")
		}
	}
}

// Every name that can be suggested belongs to exactly one category.
func TestKnownNamesAreClassified(t *testing.T) {
	for _, name := range knownNames() {
		k, _, hint := classify(name)
		require.NotEqual(t, categoryUnknown, k, name)
		require.Equal(t, k != categorySupported, hint != "", "%s: hint %q", name, hint)
		require.Regexp(t, `^[a-z0-9._]+$`, name)
	}
	for name := range ignoredProperties {
		require.False(t, supportedProperties[name], name)
		require.NotContains(t, aliases, name)
	}
}

func TestUnreadableFiles(t *testing.T) {
	dir := t.TempDir()
	missing := filepath.Join(dir, "missing")
	_, err := Load(Sources{Files: []string{missing, dir}})
	require.ErrorContains(t, err, missing+": no such file or directory")
	require.ErrorContains(t, err, dir+": is a directory")

	big := filepath.Join(dir, "big")
	require.NoError(t, os.WriteFile(big, make([]byte, 8<<20+1), 0o600))
	_, err = Load(Sources{Files: []string{big}})
	require.ErrorContains(t, err, "larger than 8 MiB")
}

func TestWorldReadableSecretsWarn(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("mode bits do not control access on Windows")
	}
	path := filepath.Join(t.TempDir(), "client.properties")
	text := "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username=alice\nsasl.password=hunter2\n"
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	require.NoError(t, os.Chmod(path, 0o600))
	c, err := Load(Sources{Files: []string{path}})
	require.NoError(t, err)
	require.Empty(t, c.Warnings)

	require.NoError(t, os.Chmod(path, 0o644))
	c, err = Load(Sources{Files: []string{path}})
	require.NoError(t, err)
	require.Equal(t, []string{path + " contains secrets and is readable by other users (mode 0644); restrict it with chmod 600"}, c.Warnings)

	require.NoError(t, os.WriteFile(path, []byte("client.id=me\n"), 0o644))
	c, err = Load(Sources{Files: []string{path}})
	require.NoError(t, err)
	require.Empty(t, c.Warnings, "the file contains no secret")
}

func TestRepeatedPropertyIsNotLostSilently(t *testing.T) {
	c, err := Load(Sources{Arguments: []string{"client.id=a", "client.id=a", "bootstrap.servers=a:1", "metadata.broker.list=b:1"}})
	require.NoError(t, err)
	require.Equal(t, []string{"-X metadata.broker.list is given twice with different values; the last one applies"}, c.Warnings)

	files := map[string]string{"base": "client.id=a\nclient.rack=r\nfetch.min.bytes=1", "site": "client.id=b\nclient.rack=r"}
	c, err = Load(Sources{Files: []string{"base", "site"}, read: mapReader(files)})
	require.NoError(t, err)
	require.Equal(t, []Ignored{{File: "base", Adjusted: []string{"client.id is overridden by site"}}}, c.Ignored)
}

func TestUnusedPropertyDoesNotFailAFile(t *testing.T) {
	const provider = "config.providers=env\nconfig.providers.env.class=EnvVarConfigProvider\n"
	t.Setenv("RCC_TEST_PROTOCOL", "PLAINTEXT")
	for _, tt := range []struct{ line, unusedWith, usedWith string }{
		{"sasl.jaas.config=${env:RCC_TEST_UNSET}", "SSL", "SASL_SSL"},
		{"ssl.truststore.password=${env:RCC_TEST_UNSET}", "PLAINTEXT", "SSL"},
		{"sasl.password=${env:RCC_TEST_UNSET}", "${env:RCC_TEST_PROTOCOL}", ""},
		{"sasl.login.class=com.example.Login", "SSL", "SASL_SSL"},
		{"ssl.crl.location=/etc/crl.pem", "PLAINTEXT", "SSL"},
		{"ssl.crl.location=/etc/crl.pem", "PLAINTEXT", ""},
	} {
		_, err := load(provider + tt.line + "\nsecurity.protocol=" + tt.unusedWith)
		require.NoError(t, err, tt)
		key, _, _ := strings.Cut(tt.line, "=")
		_, err = load(provider + tt.line + "\nsecurity.protocol=" + tt.usedWith)
		require.ErrorContains(t, err, "f:3: "+key, tt)
	}
}

func TestOverriddenBootstrapServersAreNotChecked(t *testing.T) {
	sources := Sources{Files: []string{"f"}, read: mapReader(map[string]string{"f": "bootstrap.servers=<host>:<port>"})}
	_, err := Load(sources)
	require.ErrorContains(t, err, "want HOST:PORT")
	sources.Brokers = []string{"kafka-1:9092"}
	_, err = Load(sources)
	require.NoError(t, err)
}
