package main

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pavlo-v-chernykh/keystore-go/v4"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"software.sslmate.com/src/go-pkcs12"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

const (
	storePassword = "store-Secret-1"
	tokenSubject  = "token-user"
)

func writeTemp(t *testing.T, data []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, data, 0o600))
	return path
}

// storeLogins returns logins with each format of key and trust store.
func (s *secureTopic) storeLogins(t *testing.T) []login {
	t.Helper()
	client, ca := s.Certificates.Client, s.Certificates.CA.Leaf
	pkcs8, err := x509.MarshalPKCS8PrivateKey(client.PrivateKey)
	require.NoError(t, err)
	store := keystore.New()
	require.NoError(t, store.SetTrustedCertificateEntry("ca", keystore.TrustedCertificateEntry{Certificate: keystore.Certificate{Type: "X.509", Content: ca.Raw}}))
	require.NoError(t, store.SetPrivateKeyEntry("client", keystore.PrivateKeyEntry{
		PrivateKey: pkcs8, CertificateChain: []keystore.Certificate{{Type: "X.509", Content: client.Leaf.Raw}},
	}, []byte(storePassword)))
	var jks bytes.Buffer
	require.NoError(t, store.Store(&jks, []byte(storePassword)))
	p12, err := pkcs12.Modern.Encode(client.PrivateKey, client.Leaf, []*x509.Certificate{ca}, storePassword)
	require.NoError(t, err)
	both := func(data []byte) []string {
		path := writeTemp(t, data)
		return []string{
			"security.protocol=SSL", "ssl.keystore.location=" + path, "ssl.truststore.location=" + path,
			"ssl.keystore.password=" + storePassword, "ssl.truststore.password=" + storePassword,
		}
	}

	sec1, err := x509.MarshalECPrivateKey(client.PrivateKey.(*ecdsa.PrivateKey))
	require.NoError(t, err)
	key, err := x509.EncryptPEMBlock(rand.Reader, "EC PRIVATE KEY", sec1, []byte(storePassword), x509.PEMCipher3DES) //nolint:staticcheck // the format under test
	require.NoError(t, err)
	certificate, _ := client.Write(t)
	suites := func(list string, more ...string) []string {
		return append(append(s.javaSCRAM(), "ssl.cipher.suites="+list), more...)
	}
	return []login{
		{"JKS", kafkatest.MutualTLS, both(jks.Bytes()), ""},
		{"JKS trust store without a password", kafkatest.TLS, []string{"security.protocol=SSL", "ssl.truststore.location=" + writeTemp(t, jks.Bytes())}, ""},
		{"one PKCS#12 store", kafkatest.MutualTLS, both(p12), ""},
		{"traditional encrypted key", kafkatest.MutualTLS, []string{
			"security.protocol=SSL", "ssl.ca.location=" + s.caFile, "ssl.certificate.location=" + certificate,
			"ssl.key.location=" + writeTemp(t, pem.EncodeToMemory(key)), "ssl.key.password=" + storePassword,
		}, ""},
		{"TLS 1.3 cipher suite", kafkatest.SASLOverTLS, suites("TLS_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"), ""},
		{"TLS 1.2 cipher suite", kafkatest.SASLOverTLS, suites("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"), ""},
		{"OpenSSL cipher list", kafkatest.SASLOverTLS, suites("ECDHE+AESGCM:!AES128", "ssl.enabled.protocols=TLSv1.2"), ""},
	}
}

// passwordLogins returns logins whose password needs the right escape rules or a
// config provider.
func (s *secureTopic) passwordLogins(t *testing.T) []login {
	t.Helper()
	t.Setenv("KAFKA_PW", kafkatest.PlainPassword)
	java := func(user, password string) []string {
		return []string{
			"security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "config.providers=env,file",
			"config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
			"config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider",
			"sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username='" + user + "' password='" + password + "';",
		}
	}
	backslash := kafkatest.User{Name: kafkatest.BackslashUser, Password: kafkatest.BackslashPassword}
	return []login{
		{"backslash, kcat", kafkatest.SASL, scramLines("SASL_PLAINTEXT", "PLAIN", backslash), ""},
		{"backslash, Java", kafkatest.SASL, java(backslash.Name, strings.ReplaceAll(backslash.Password, `\`, `\\\\`)), ""},
		{"env provider", kafkatest.SASL, java(kafkatest.PlainUser, "${env:KAFKA_PW}"), ""},
		{"file provider", kafkatest.SASL, java(kafkatest.PlainUser, "${file:"+writeTemp(t, []byte("pw="+kafkatest.PlainPassword))+":pw}"), ""},
	}
}

// tokenEndpoint issues tokens to the client "app". The path sets their lifetime,
// such as /1h. It sets renewed on a request after the first token has expired.
func tokenEndpoint(t *testing.T) (url string, renewed *atomic.Bool) {
	renewed = new(atomic.Bool)
	var firstExpiry atomic.Pointer[time.Time]
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if id, password, _ := r.BasicAuth(); id != "app" || password != secret || r.PostFormValue("grant_type") != "client_credentials" {
			w.WriteHeader(http.StatusUnauthorized)
			fmt.Fprint(w, `{"error":"invalid_client"}`)
			return
		}
		lifetime, _ := time.ParseDuration(r.URL.Path[1:])
		firstExpiry.CompareAndSwap(nil, new(time.Now().Add(lifetime)))
		renewed.Store(time.Now().After(*firstExpiry.Load()))
		claims := fmt.Appendf(nil, `{"sub":%q,"exp":%.3f}`, tokenSubject, float64(time.Now().Add(lifetime).UnixMilli())/1000)
		encode := base64.RawURLEncoding.EncodeToString
		fmt.Fprintf(w, `{"access_token":"%s.%s.","expires_in":%.0f}`, encode([]byte(`{"alg":"none"}`)), encode(claims), lifetime.Seconds())
	}))
	t.Cleanup(server.Close)
	return server.URL, renewed
}

func (s *secureTopic) oauthLines(url, clientSecret string) []string {
	return []string{
		"security.protocol=SASL_SSL", "ssl.ca.location=" + s.caFile, "sasl.mechanism=OAUTHBEARER", "sasl.oauthbearer.method=oidc",
		"sasl.oauthbearer.client.id=app", "sasl.oauthbearer.client.secret=" + clientSecret, "sasl.oauthbearer.token.endpoint.url=" + url,
	}
}

func (s *secureTopic) oauthLogins(t *testing.T) []login {
	url, _ := tokenEndpoint(t)
	return []login{
		{"OAUTHBEARER", kafkatest.SASLOverTLS, s.oauthLines(url+"/1h", secret), ""},
		{"OAUTHBEARER, Java properties", kafkatest.SASL, []string{
			"security.protocol=SASL_PLAINTEXT", "sasl.mechanism=OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url=" + url + "/1h",
			"sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
			`sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required clientId="app" clientSecret="` +
				secret + `" scope="kafka" extension_logicalCluster="a";`,
		}, ""},
	}
}

// The consumer outlives its first token on a listener that ends sessions.
func TestRealOAuthTokenIsRenewed(t *testing.T) {
	s := newSecureTopic(t)
	s.Grant(t, tokenSubject, kafkatest.OnTopic(kadm.OpRead, s.topic))
	url, renewed := tokenEndpoint(t)
	l := login{listener: kafkatest.Expiring, lines: s.oauthLines(url+"/3s", secret)}
	done := make(chan string, 1)
	go func() {
		code, stdout, stderr, _ := s.consume(t, l, "-X", "security.protocol=SASL_PLAINTEXT", "-e", "never", "-n", "2", "-X", "fetch.max.wait.ms=100")
		if code != cli.ExitOK {
			stdout = stderr
		}
		done <- stdout
	}()
	require.Eventually(t, func() bool { return renewed.Load() || len(done) > 0 }, time.Minute, 10*time.Millisecond)
	p := s.Producer(t, kafkatest.ProducerConfig{})
	p.Produce(t, s.topic, 0, kafkatest.Values("later"))
	require.Equal(t, "committed\nlater\n", <-done)
}

// The broker sees the group properties: it rejects a session timeout below its
// minimum, and keeps a static member after rcc has exited.
func TestRealGroupPropertiesApply(t *testing.T) {
	s := newSecureTopic(t)
	code, _, stderr, _ := s.consume(t, login{lines: []string{"session.timeout.ms=100"}}, "-g", s.group)
	require.Equal(t, cli.ExitError, code, stderr)
	require.Contains(t, errorLine(t, stderr), "INVALID_SESSION_TIMEOUT")

	static := login{lines: []string{"session.timeout.ms=30000", "group.instance.id=one", "partition.assignment.strategy=roundrobin"}}
	code, stdout, stderr, _ := s.consume(t, static, "-g", s.group)
	require.Equal(t, cli.ExitOK, code, stderr)
	require.Equal(t, "committed\n", stdout)
	groups, err := s.Admin().DescribeGroups(t.Context(), s.group)
	require.NoError(t, err)
	require.Equal(t, "roundrobin", groups[s.group].Protocol)
	require.Len(t, groups[s.group].Members, 1)
	require.Equal(t, new("one"), groups[s.group].Members[0].InstanceID)
}
