package clientconf

import (
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

const (
	oauthLogin  = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n"
	oauthJaas   = "sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required "
	oauthClient = "sasl.oauthbearer.client.id=app\nsasl.oauthbearer.client.secret=hunter+2\nsasl.oauthbearer.token.endpoint.url="
)

// echoToken responds with a token that describes the request.
func echoToken(w http.ResponseWriter, r *http.Request) {
	id, secret, _ := r.BasicAuth()
	w.Header().Set("Content-Type", "text/plain") // Java and librdkafka ignore it
	fmt.Fprintf(w, `{"access_token":"%s/%s/%s/%s","expires_in":60}`, r.PostFormValue("grant_type"), id, secret, r.PostFormValue("scope"))
}

func TestOAuthProperties(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(echoToken))
	defer server.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	loadFile := func(text string) *Config {
		files := map[string]string{"f": oauthLogin + strings.ReplaceAll(text, "URL", server.URL), "ca": ca}
		c, err := Load(Sources{Files: []string{"f"}, read: mapReader(files)})
		require.NoError(t, err)
		return c
	}
	for name, file := range map[string]string{
		"librdkafka": oauthClient + "URL\nsasl.oauthbearer.method=OIDC\nsasl.oauthbearer.scope=a b\nsasl.oauthbearer.extensions=cluster=c1, pool=p=1\nhttps.ca.location=ca",
		"Java": "sasl.oauthbearer.token.endpoint.url=URL\nsasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler\n" +
			oauthJaas + `clientId="app" clientSecret="hunter+2" scope="a b" extension_cluster="c1" extension_pool="p=1" ssl.truststore.location="ca";`,
		"Java 4.1": "sasl.oauthbearer.token.endpoint.url=URL\nsasl.oauthbearer.client.credentials.client.id=app\nsasl.oauthbearer.client.credentials.client.secret=hunter+2\n" +
			"sasl.oauthbearer.scope=a b\n" + oauthJaas + `clientId="old" extension_cluster="c1" extension_pool="p=1" ssl.truststore.location="ca";`,
		"Strimzi": oauthJaas + `oauth.token.endpoint.uri="URL" oauth.client.id="app" oauth.client.secret="hunter+2" oauth.scope="a b" ` +
			`oauth.sasl.extension.cluster="c1" oauth.sasl.extension.pool="p=1" oauth.ssl.truststore.location="ca";`,
	} {
		message, err := firstMessage(t, loadFile(file))
		require.NoError(t, err, name)
		require.Equal(t, "n,,\x01auth=Bearer client_credentials/app/hunter+2/a b\x01cluster=c1\x01pool=p=1\x01\x01", message, name)
	}

	message, err := firstMessage(t, loadFile(oauthClient+"URL\nhttps.ca.location=ca\nsasl.oauthbearer.header.urlencode=true"))
	require.NoError(t, err)
	require.Contains(t, message, "/hunter%2B2/")

	var login *LoginError
	require.ErrorAs(t, loadFile(oauthClient+"URL\nssl.ca.location=ca").Login(t.Context()), &login)
	require.Contains(t, login.Text, "unknown authority")
	require.Contains(t, login.Hint, httpsCALocation)
}

func TestOAuthTokenFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	c, err := load(oauthLogin + "sasl.oauthbearer.token.endpoint.url=file://" + path)
	require.NoError(t, err)
	require.ErrorContains(t, c.Login(t.Context()), "no such file or directory")
	for _, token := range []string{"first", "renewed"} {
		require.NoError(t, os.WriteFile(path, []byte(token+"\n"), 0o600))
		message, err := firstMessage(t, c)
		require.NoError(t, err)
		require.Contains(t, message, "Bearer "+token+"\x01")
	}
}

func TestOAuthTokenIsCachedAndRenewed(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if n := requests.Add(1); n <= 2 {
			fmt.Fprintf(w, `{"access_token":"t%d","expires_in":1000}`, n)
			return
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer server.Close()
	e := &tokenEndpoint{transport: server.Client().Transport, config: clientcredentials.Config{
		TokenURL: server.URL, ClientSecret: "hunter2", AuthStyle: oauth2.AuthStyleInHeader,
	}}
	requireToken := func(want string) {
		t.Helper()
		token, err := e.token(t.Context())
		require.NoError(t, err)
		require.Equal(t, want, token)
	}
	requireToken("t1")
	requireToken("t1")
	require.WithinDuration(t, time.Now().Add(800*time.Second), e.renewAt, time.Minute)
	e.renewAt = time.Now()
	requireToken("t2")
	e.renewAt = time.Now()
	requireToken("t2") // the endpoint fails, but the token is still valid
	e.current.Expiry = time.Now()
	_, err := e.token(t.Context())
	require.ErrorContains(t, err, "HTTP 503")
}

func TestTokenEndpointFailures(t *testing.T) {
	for _, tt := range []struct {
		status           int
		body, text, hint string
	}{
		{401, `{"error":"invalid_client","error_description":"not hunter+2, hunter%2B2 or HEADER"}`, "HTTP 401 invalid_client not ..., ... or Basic ...", "client ID and secret"},
		{400, `{"error":"invalid_scope"}`, "HTTP 400 invalid_scope", oauthScope},
		{404, `<html>hunter+2`, "HTTP 404", oauthEndpoint},
		{307, ``, "HTTP 307", oauthEndpoint},
		{500, ``, "HTTP 500", "identity provider"},
		{200, `<html>`, "the response contains no access token", oauthEndpoint},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(tt.status)
			fmt.Fprint(w, strings.ReplaceAll(tt.body, "HEADER", r.Header.Get("Authorization")))
		}))
		c, err := load(oauthLogin + oauthClient + server.URL + "/token?key=hunter3\nsasl.login.retry.backoff.max.ms=0")
		require.NoError(t, err)
		var login *LoginError
		require.ErrorAs(t, c.Login(t.Context()), &login)
		require.Equal(t, "cannot get an OAuth token from "+server.Listener.Addr().String()+": "+tt.text, login.Text)
		require.Contains(t, login.Hint, tt.hint)
		server.Close()
	}

	c, err := load(oauthLogin + oauthClient + "http://" + kafkatest.ReserveAddress(t) + "/token?key=hunter3\nsasl.login.retry.backoff.max.ms=0")
	require.NoError(t, err)
	var refused *LoginError
	require.ErrorAs(t, c.Login(t.Context()), &refused)
	require.NotContains(t, refused.Text, "hunter")
}

// statusSequence responds with its statuses in turn, and repeats the last one. 0 is a
// network failure, and 204 stands for an empty response.
type statusSequence struct {
	statuses []int
	requests int
}

func (s *statusSequence) RoundTrip(*http.Request) (*http.Response, error) {
	status := s.statuses[min(s.requests, len(s.statuses)-1)]
	s.requests++
	if status == 0 {
		return nil, io.ErrUnexpectedEOF
	}
	w := httptest.NewRecorder()
	w.WriteHeader(status)
	if status == http.StatusOK {
		fmt.Fprint(w, `{"access_token":"t","expires_in":1000}`)
	}
	return w.Result(), nil
}

func TestTokenRequestIsRetried(t *testing.T) {
	for _, tt := range []struct {
		statuses []int
		requests int
		took     time.Duration
		want     string
	}{
		{[]int{503, 200}, 2, 100 * time.Millisecond, ""},
		{[]int{0, 429, 408, 204, 502, 200}, 6, 3100 * time.Millisecond, ""},
		{[]int{503}, 8, 10 * time.Second, "HTTP 503"},
		{[]int{503, 401}, 2, 100 * time.Millisecond, "HTTP 401"},
		{[]int{501}, 1, 0, "HTTP 501"},
	} {
		synctest.Test(t, func(t *testing.T) {
			e := newLoader(Sources{}).tokenEndpoint(&url.URL{Scheme: "http", Host: "localhost"}, jaasOptions{"clientId": "app", "clientSecret": "hunter2"})
			server := &statusSequence{statuses: tt.statuses}
			e.transport = server
			began := time.Now()
			_, err := e.token(t.Context())
			require.Equal(t, tt.requests, server.requests, tt)
			require.Equal(t, tt.took, time.Since(began), tt)
			if tt.want != "" {
				require.ErrorContains(t, err, tt.want)
				return
			}
			require.NoError(t, err)

			*server = statusSequence{statuses: []int{503}}
			e.renewAt = time.Now()
			_, err = e.token(t.Context())
			require.NoError(t, err)
			require.Equal(t, 1, server.requests, "a valid token serves without waiting")
		})
	}
}

func TestInvalidOAuthProperties(t *testing.T) {
	const valid = oauthClient + "https://127.0.0.1\n"
	for file, want := range map[string]string{
		oauthClient + "127.0.0.1/token":                         "want an https, http or file URL",
		"sasl.oauthbearer.token.endpoint.url=https://127.0.0.1": "needs sasl.oauthbearer.client.id and sasl.oauthbearer.client.secret",
		valid + "sasl.oauthbearer.extensions=a":                 "want extensions of the form NAME=VALUE",
		valid + "sasl.oauthbearer.scopes=a":                     "sasl.oauthbearer.scopes: unknown property",
		valid + "sasl.login.callback.handler.class=a.B":         "sasl.login.callback.handler.class: not supported",
		valid + oauthJaas + `ssl.truststore.location="none";`:   "f:6: ssl.truststore.location: none: ",
	} {
		_, err := load(oauthLogin + file)
		require.ErrorContains(t, err, want)
	}
	c, err := load(oauthLogin + oauthClient + "http://idp.invalid") // Load sends no request
	require.NoError(t, err)
	require.Equal(t, []string{"the client secret is sent unencrypted: the token endpoint uses http"}, c.Warnings)
}
