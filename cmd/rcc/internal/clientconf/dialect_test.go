package clientconf

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
)

const (
	plainLogin = "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n"
	kcatLogin  = plainLogin + "sasl.username=a\nsasl.password="
	javaLogin  = plainLogin + `sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password=`
)

// firstMessage returns the first SASL message that c sends.
func firstMessage(t *testing.T, c *Config) (string, error) {
	t.Helper()
	_, message, err := optValue(t, c, kgo.SASL).([]sasl.Mechanism)[0].Authenticate(t.Context(), "")
	return string(message), err
}

// sentPassword returns the password that c sends with PLAIN.
func sentPassword(t *testing.T, c *Config) string {
	t.Helper()
	message, err := firstMessage(t, c)
	require.NoError(t, err)
	return strings.TrimPrefix(message, "\x00a\x00")
}

func utf16LE(ascii string) string {
	return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00"
}

func TestFilesAreReadInTheirOwnDialect(t *testing.T) {
	for _, tt := range []struct{ name, file, want string }{
		{"kcat: backslashes", kcatLogin + `ab\tcd\\e\u12`, `ab\tcd\\e\u12`},
		{"kcat: its two escapes", kcatLogin + `a\:b\=c`, "a:b=c"},
		{"kcat: no continuation", kcatLogin + "ab\\\nclient.id=me", `ab\`},
		{"kcat: trailing spaces", kcatLogin + "a b \t\r\n", "a b"},
		{"kcat: JAAS", "ssl.ca.location=probe\n" + javaLogin + `"ab\tcd";`, `ab\tcd`},
		{"kcat: JAAS without a semicolon", javaLogin + `"ab"`, "ab"},
		{"kcat: ISO-8859-1", kcatLogin + "p\xe4ss", "päss"},
		{"kcat: UTF-16", utf16LE(kcatLogin + `ab\tcd` + "\r\n"), `ab\tcd`},
		{"Java: escapes", javaLogin + `"ab\\\\tcd\u00e4\d\\101";`, `ab\tcdädA`},
		{"Java: ISO-8859-1", javaLogin + "\"p\xe4ss\";", "päss"},
		{"Java: UTF-8 below an ISO-8859-1 comment", "# caf\xe9\n" + javaLogin + `"päss";`, "päss"},
		{"Java: byte order mark and CR", "\ufeff" + strings.ReplaceAll(javaLogin, "\n", "\r") + `"ab";`, "ab"},
		{"Java: comments and a final backslash", javaLogin + `"a//b" /* old */; // new \`, "a//b"},
		{"Java: trailing spaces", strings.ReplaceAll(javaLogin, "\n", "\\  \n") + `"ab"; `, "ab"},
		{"mixed keys", "ssl.truststore.type=PEM\n" + kcatLogin + `a\\b\tc\d`, "a\\b\tc\\d"},
		{"librdkafka keys in Java syntax", kcatLogin + "a\\\\\\\n  b", `a\b`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, err := load(tt.file)
			require.NoError(t, err)
			require.Equal(t, tt.want, sentPassword(t, c))
		})
	}
}

func TestAmbiguousPasswordsHaveALoginHint(t *testing.T) {
	for file, want := range map[string]string{
		kcatLogin + `a\\b`:    "sasl.password is read as kcat reads it",
		javaLogin + `"a\tb";`: "sasl.jaas.config is read with Java's escapes",
		javaLogin + `"päss";`: "sasl.jaas.config is read as UTF-8",
	} {
		c, err := load(file)
		require.NoError(t, err)
		require.Contains(t, c.LoginHint, want)
	}
	c, err := load(javaLogin + "\\\n \"ab\";")
	require.NoError(t, err)
	require.Empty(t, c.LoginHint)
}

func TestInlinePEMDoesNotChangeTheDialect(t *testing.T) {
	for _, lineEnd := range []string{`\n`, `\r\n`} {
		oneLine := func(name string) string { return strings.ReplaceAll(readStore(t, name), "\n", lineEnd) }
		c, err := load(plainLogin + `sasl.username=corp\tom` + "\nsasl.password=b\nssl.ca.pem=" + oneLine("cert.pem") +
			"\nssl.certificate.pem=" + oneLine("cert.pem") + "\nssl.key.pem=" + oneLine("old.pem") + "\nssl.key.password=" + storePassword)
		require.NoError(t, err)
		require.Equal(t, `corp\tom`, c.User)
		require.True(t, fixturePool(t).Equal(c.tls.base.RootCAs))

		_, err = loadTLS("ssl.ca.pem=" + oneLine("cert.pem"))
		require.NoError(t, err)
	}
}

// One line that kcat cannot read gives the whole file Java's escapes.
func TestEscapedTabInALoginGetsAWarning(t *testing.T) {
	const login = plainLogin + "sasl.password=b\nsasl.username=corp\\tom\n"
	c, err := load(login + "client.id = me")
	require.NoError(t, err)
	require.Len(t, c.Warnings, 1)
	require.Contains(t, c.Warnings[0], "sasl.username has a tab or line break, because it is read with Java's escapes")

	c, err = load(login + "client.id=me")
	require.NoError(t, err)
	require.Empty(t, c.Warnings)
}

func TestWindowsPaths(t *testing.T) {
	const mixed = "sasl.username = a\n"
	for line, path := range map[string]string{
		`ssl.ca.location=C:\certs\new.pem`:            `C:\certs\new.pem`,
		`ssl.truststore.location=C\:\\certs\\new.pem`: `C:\certs\new.pem`,
		`ssl.truststore.location=\c\a.pem`:            "ca.pem",
		mixed + `ssl.ca.location=C:\certs\ca.pem`:     `C:\certs\ca.pem`,
		mixed + `ssl.ca.location=C:\\temp\\ca.pem`:    `C:\temp\ca.pem`,
		mixed + `ssl.ca.location=C:\temp\ca.pem`:      `C:\temp\ca.pem`,
		mixed + `ssl.ca.location=C:\users\ca.pem`:     `C:\users\ca.pem`,
	} {
		files := map[string]string{"f": "security.protocol=SSL\n" + line, path: readStore(t, "cert.pem")}
		_, err := Load(Sources{Files: []string{"f"}, read: mapReader(files)})
		require.NoError(t, err, line)
	}
}

func TestSingleBackslashesInAJavaPathGetAHint(t *testing.T) {
	for path, want := range map[string]string{
		`C:\certs\ca.pem`: "C:certsca.pem: ",
		`C:\new\ca.pem`:   "not a file path: it contains a line break or NUL",
		`C:\users\ca.pem`: badEscape,
	} {
		_, err := Load(Sources{Files: []string{writeFile(t, "security.protocol=SSL\nssl.truststore.location="+path)}})
		require.ErrorContains(t, err, ":2: ssl.truststore.location: "+want)
		require.Contains(t, withHints(err), `; ssl.truststore.location is read with Java's escapes: write C:\certs as C:/certs or C:\\certs`)
	}
}

func TestQuotesAreNamed(t *testing.T) {
	for key, file := range map[string]string{
		"security.protocol":     `security.protocol="PLAINTEXT"`,
		"bootstrap.servers":     `bootstrap.servers='a:1,b:1'`,
		"fetch.min.bytes":       "fetch.min.bytes=\u201c1\u201d",
		"ssl.ca.location":       "security.protocol=SSL\nssl.ca.location=\"ca.pem\"",
		"sasl.jaas.config":      plainLogin + `sasl.jaas.config="PlainLoginModule required username='a' password='b';"`,
		"ssl.keystore.password": "security.protocol=SSL\nssl.keystore.location=k\nssl.keystore.password=\"" + storePassword + `"`,
	} {
		_, err := Load(Sources{Files: []string{"f"}, read: mapReader(map[string]string{"f": file, "k": readStore(t, "keystore.p12")})})
		require.Contains(t, withHints(err), "; the quotes around the value of "+key+" are treated as part of the value")
	}
	c, err := load(`client.rack="a"`)
	require.NoError(t, err)
	require.Equal(t, []string{"the quotes around the value of client.rack are treated as part of the value"}, c.Warnings)
}

func TestInvisibleSpacesAreNamed(t *testing.T) {
	_, err := load(strings.Replace(javaLogin, " required", "\u00a0required", 1) + `"b";`)
	require.Contains(t, withHints(err), "the value of sasl.jaas.config contains a no-break or zero-width space")
}

func TestConfigProviders(t *testing.T) {
	t.Setenv("KAFKA_PW", "from env")
	const class = ".class=org.apache.kafka.common.config.provider."
	declare := "config.providers=env, file,dir,vault\nconfig.providers.env" + class + "EnvVarConfigProvider\n" +
		"config.providers.file" + class + "FileConfigProvider\nconfig.providers.dir" + class + "DirectoryConfigProvider\n"
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "secrets"), []byte("pw=old\r\npw = from\\u0020file\r\n"), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "pw"), []byte("from dir\n"), 0o600))
	loadFile := func(text string) (*Config, error) {
		path := filepath.Join(dir, "f")
		require.NoError(t, os.WriteFile(path, []byte(strings.ReplaceAll(text, "DIR", dir)), 0o644))
		return Load(Sources{Files: []string{path}})
	}
	for value, want := range map[string]string{
		"${env:KAFKA_PW}": "from env", "${file:DIR/secrets:pw}": "from file", "${dir:DIR:pw}": "from dir",
	} {
		c, err := loadFile(declare + "config.providers.dir.param.allowed.paths=/other,DIR\n" + javaLogin + "'" + value + "';")
		require.NoError(t, err)
		require.Equal(t, want, sentPassword(t, c))
		require.Empty(t, c.Warnings, "the file contains no secret")
	}
	for lines, want := range map[string]string{
		"client.id=${env:KAFKA_UNSET}":     "client.id: ${env:KAFKA_UNSET}: the environment variable is not set",
		"client.id=${file:DIR/secrets:id}": "the file has no such key",
		"client.id=${dir:DIR:missing}":     "no such file or directory",
		"client.id=${vault:a:b}":           "config.providers.vault.class must be Kafka's",

		"client.id=${env:KAFKA_PW}\nconfig.providers.env.param.allowlist.pattern=KAFKA":    "not allowed by config.providers.env.param.allowlist.pattern",
		"client.id=${dir:DIR/sub:../pw}\nconfig.providers.dir.param.allowed.paths=DIR/sub": "not allowed by config.providers.dir.param.allowed.paths",
	} {
		_, err := loadFile(declare + lines)
		require.ErrorContains(t, err, want)
	}

	c, err := load(kcatLogin + "${env:KAFKA_PW}")
	require.NoError(t, err)
	require.Equal(t, "${env:KAFKA_PW}", sentPassword(t, c))
	require.Equal(t, []string{"sasl.password has a ${...} reference that is not replaced, because config.providers does not list its provider"}, c.Warnings)
}
