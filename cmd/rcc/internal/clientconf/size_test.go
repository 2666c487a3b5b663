package clientconf

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/sizetest"
	"example.com/readcommitted/internal/testkit/tlstest"
)

// numbered repeats a format with the numbers below n.
func numbered(format string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

// loadCountingSearches is like load, but counts the searches among all known names.
func loadCountingSearches(file string) (c *Config, searches int, err error) {
	c, err = Load(Sources{Files: []string{"f"}, read: mapReader(map[string]string{"f": file}), Suggest: func(word string, known []string) string {
		if len(known) == len(knownNames()) {
			searches++
		}
		if name := strings.Replace(word, "sals", "sasl", 1); slices.Contains(known, name) {
			return name
		}
		return ""
	}})
	return c, searches, err
}

func TestSpellingsAreSearchedOnlyForShownKeys(t *testing.T) {
	for _, format := range []string{"k%d=v\n", "ssl.k%d=v\n"} {
		_, searches, err := loadCountingSearches(numbered(format, 10_000))
		var e *Error
		require.ErrorAs(t, err, &e)
		require.Len(t, e.Problems, maxProblems)
		require.Equal(t, maxProblems, e.Problems[maxProblems-1].Line)
		require.True(t, strings.HasSuffix(e.Error(), "\nand 9980 more"))
		require.LessOrEqual(t, searches, maxProblems)
	}

	others := numbered("enable.k%d=v\n", 10_000)
	c, searches, err := loadCountingSearches(others)
	require.NoError(t, err)
	require.True(t, strings.HasSuffix(c.Ignored[0].String(), "enable.k99 and 9900 more"))
	require.Equal(t, maxIgnoredKeys, searches)

	_, _, err = loadCountingSearches(others + "sals.mechanism=PLAIN")
	require.Equal(t, "f:10001: sals.mechanism: unknown property; did you mean sasl.mechanism?", withHints(err))
}

func TestFirstProblemsAreKeptWhateverTheirOrderOfDiscovery(t *testing.T) {
	_, err := load("isolation.level=x\n" + strings.Repeat("novalue\n", maxProblems))
	require.Regexp(t, `^f:1: isolation.level(.*\n){19}f:20: .*\nand 1 more$`, err.Error())
}

func TestIgnoredKeysAreCounted(t *testing.T) {
	c, err := load(numbered("log.k%d=v\n", maxIgnoredKeys+5))
	require.NoError(t, err)
	require.Len(t, c.Ignored[0].Keys, maxIgnoredKeys)
	require.Equal(t, 5, c.Ignored[0].Omitted)
}

func TestContinuedLinesAreCopiedOnce(t *testing.T) {
	text := "a=" + strings.Repeat("0123456789\\\n", 10_000) + "z"
	var settings []setting
	allocated := sizetest.Allocated(func() { settings = parseFile("f", 0, text, dialectJava, &problemList{}) })
	require.Equal(t, "z", strings.ReplaceAll(settings[0].value, "0123456789", ""))
	require.Less(t, allocated, uint64(20*len(text)))
}

func TestOversizedPropertiesGetAShortError(t *testing.T) {
	const provider = "config.providers=d\nconfig.providers.d.class=DirectoryConfigProvider\n"
	long := strings.Repeat("x", maxValueBytes+1)
	files := map[string]string{"large": strings.Repeat("x", 3<<20), "store": readStore(t, "cert.pem")}
	for _, tt := range []struct{ file, want string }{
		{strings.Repeat("\n", 100_001), "f: more than 100000 lines"},
		{"bootstrap.servers=" + strings.Repeat("a,", maxValueBytes), "bootstrap.servers: longer than 64 KiB"},
		{"bootstrap.servers=" + long[:maxAddressBytes+1], "want HOST:PORT"},
		{"config.providers." + long, "f:1: no value"},
		{provider + "client.id=${d:" + long + ":k}", "x:k}: file does not exist"},
		{provider + "client.id=" + strings.Repeat("${d:store}", maxReferences+1), "more than 100 ${...} references"},
		{provider + "ssl.ca.pem=" + strings.Repeat("${d:large}", 3), "exceed 8 MiB in all"},
		{"security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config=PlainLoginModule required username=a password=b c=/* ;", "a semicolon at the end"},
	} {
		files["f"] = tt.file
		_, err := Load(Sources{Files: []string{"f"}, read: mapReader(files)})
		require.ErrorContains(t, err, tt.want)
		require.Less(t, len(err.Error()), 2*maxMessageBytes, tt.want)
	}
}

func TestKeystoreEntriesAreLimited(t *testing.T) {
	ca := tlstest.NewAuthority(t, "ca")
	certificate, key := ca.Issue(t, "client").Write(t)
	text, _, err := readFile(certificate)
	require.NoError(t, err)
	chain := strings.Repeat(string(text), maxKeystoreEntries)
	_, err = Load(Sources{Arguments: []string{"security.protocol=SSL", "ssl.key.location=" + key, "ssl.certificate.pem=" + chain}})
	require.ErrorContains(t, err, "more than 2000 keys and certificates")
}
