package clientconf

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"example.com/readcommitted/internal/escape"
)

// RFC 7628, section 3.1.
var (
	extensionName  = regexp.MustCompile(`^[A-Za-z]+$`)
	extensionValue = regexp.MustCompile(`^[\x21-\x7e \t\r\n]+$`)
)

// configureOAuth sets up OAUTHBEARER with the client credentials grant, or with
// a token in a file. As in Java, a property overrides its JAAS option. The
// options that start with "oauth." are Strimzi's.
func (l *loader) configureOAuth(options jaasOptions) {
	if s, ok := l.get(oauthMethod); ok {
		l.oneOf(s, "default", "oidc")
	}
	if s, ok := l.get(oauthGrantType); ok {
		l.oneOf(s, "client_credentials")
	}
	mechanism := l.settings[saslMechanism]
	address := cmp.Or(l.value(oauthEndpoint), options["oauth.token.endpoint.uri"])
	if address == "" {
		l.addProblem(mechanism, "unsecured tokens and token callbacks are not supported", "OAUTHBEARER needs %s", oauthEndpoint)
		return
	}
	origin, _ := l.first(oauthEndpoint, saslJaasConfig)
	endpoint, err := url.Parse(address)
	var token func(context.Context) (string, error)
	switch {
	case err == nil && endpoint.Scheme == "file":
		token = tokenFile(cmp.Or(endpoint.Path, endpoint.Opaque))
	case err == nil && (endpoint.Scheme == "https" || endpoint.Scheme == "http") && endpoint.Host != "":
		token = l.tokenEndpoint(endpoint, options).token
	default:
		l.addProblem(origin, "", "want an https, http or file URL as the token endpoint")
		return
	}
	extensions := l.oauthExtensions(options)
	l.config.login = func(ctx context.Context) error {
		_, err := token(ctx)
		return err
	}
	l.config.addOptions(kgo.SASL(oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
		value, err := token(ctx)
		return oauth.Auth{Token: value, Extensions: extensions}, err
	})))
}

// oauthExtensions returns the SASL extensions (KIP-342).
func (l *loader) oauthExtensions(options jaasOptions) map[string]string {
	extensions := make(map[string]string)
	add := func(origin, name, value string) {
		if name == "auth" || !extensionName.MatchString(name) || !extensionValue.MatchString(value) {
			l.addProblem(l.settings[origin], "", "want extensions of the form NAME=VALUE, with only letters in NAME and ASCII in VALUE")
		}
		extensions[name] = value
	}
	for option, value := range options {
		for _, prefix := range []string{"extension_", "oauth.sasl.extension."} {
			if name, ok := strings.CutPrefix(option, prefix); ok {
				add(saslJaasConfig, name, value)
			}
		}
	}
	for pair := range strings.FieldsFuncSeq(l.value(oauthExtensions), func(r rune) bool { return r == ',' }) {
		name, value, _ := strings.Cut(strings.TrimSpace(pair), "=")
		add(oauthExtensions, name, value)
	}
	return extensions
}

// tokenFile reads the token for each login, because another process renews it.
func tokenFile(path string) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		text, _, err := readFunc(readFile).readText(path)
		text = strings.TrimSpace(text)
		if err == nil && text == "" {
			err = errors.New("the file is empty")
		}
		if err != nil {
			return "", &LoginError{Text: fmt.Sprintf("cannot read an OAuth token from %s: %v", escape.Excerpt(path, maxMessageBytes), err), Hint: "check " + oauthEndpoint}
		}
		return text, nil
	}
}

// tokenEndpoint requests and caches the tokens of all connections.
type tokenEndpoint struct {
	host      string // for messages; the rest of the URL may hold secrets
	config    clientcredentials.Config
	urlEncode bool // whether to encode the credentials in the Authorization header
	transport http.RoundTripper

	backoff  time.Duration // before the first retry; it doubles each time
	retryFor time.Duration

	mu      sync.Mutex
	current *oauth2.Token
	renewAt time.Time
}

func (l *loader) tokenEndpoint(endpoint *url.URL, options jaasOptions) *tokenEndpoint {
	e := &tokenEndpoint{host: endpoint.Host, config: clientcredentials.Config{
		TokenURL:     endpoint.String(),
		AuthStyle:    oauth2.AuthStyleInHeader,
		ClientID:     cmp.Or(l.value(oauthClientID), options["clientId"], options["oauth.client.id"]),
		ClientSecret: cmp.Or(l.value(oauthClientSecret), options["clientSecret"], options["oauth.client.secret"]),
		Scopes:       strings.Fields(cmp.Or(l.value(oauthScope), options["scope"], options["oauth.scope"])),
	}}
	if audience := options["oauth.audience"]; audience != "" {
		e.config.EndpointParams = url.Values{"audience": {audience}}
	}
	if e.config.ClientID == "" || e.config.ClientSecret == "" {
		l.addProblem(l.settings[saslMechanism], "client assertions are not supported",
			"OAUTHBEARER needs %s and %s, or clientId and clientSecret in %s", oauthClientID, oauthClientSecret, saslJaasConfig)
	}
	if s, ok := l.get(oauthURLEncode); ok {
		e.urlEncode = l.boolean(s)
	}
	if host := endpoint.Hostname(); endpoint.Scheme == "http" && host != "localhost" && !net.ParseIP(host).IsLoopback() {
		l.config.warn("the client secret is sent unencrypted: the token endpoint uses http")
	}
	e.backoff = l.duration(loginBackoff, 100*time.Millisecond)
	e.retryFor = l.duration(loginBackoffMax, 10*time.Second)
	e.transport = newTransport(endpoint, l.endpointTLS(options))
	return e
}

func newTransport(endpoint *url.URL, c clientTLS) *http.Transport {
	config := c.forHost(endpoint.Hostname())
	if proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: endpoint}); proxy != nil && proxy.Scheme == "https" {
		// One configuration serves two hosts, so only crypto/tls can verify their names.
		config.ServerName = ""
		if !c.skipChain && !c.skipHostname {
			config = c.base
		}
	}
	return &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, DisableKeepAlives: true}
}

// endpointTLS returns the TLS configuration for the token endpoint. It comes from
// https.ca.* or from the ssl.* options in sasl.jaas.config, not from the
// properties for brokers.
func (l *loader) endpointTLS(options jaasOptions) clientTLS {
	endpoint := newLoader(l.Sources)
	endpoint.server = "token endpoint"
	for option, value := range options {
		if name := strings.TrimPrefix(option, "oauth."); strings.HasPrefix(name, "ssl.") {
			s := l.settings[saslJaasConfig]
			s.key = name
			s.value = value
			endpoint.settings[name] = s
		}
	}
	endpoint.settings[caLocation] = l.settings[httpsCALocation]
	endpoint.settings[caPEM] = l.settings[httpsCAPEM]
	config := endpoint.tlsConfig()
	l.addAll(endpoint.problemList)
	l.config.Warnings = append(l.config.Warnings, endpoint.config.Warnings...)
	return config
}

// RoundTrip sends the client credentials as Java and librdkafka do: without the
// URL encoding that package oauth2 applies. Like them, it reads the response as JSON
// whatever its content type.
func (e *tokenEndpoint) RoundTrip(request *http.Request) (*http.Response, error) {
	if !e.urlEncode {
		request = request.Clone(request.Context())
		request.SetBasicAuth(e.config.ClientID, e.config.ClientSecret)
	}
	response, err := e.transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	// The body is read here, because package oauth2 hides the cause of a failed read.
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxTokenResponse))
	if err == nil && len(body) == 0 {
		err = errors.New("the response is empty")
	}
	if err != nil && response.StatusCode < 300 {
		return nil, err
	}
	response.Body = io.NopCloser(bytes.NewReader(body))
	response.Header.Set("Content-Type", "application/json")
	return response, nil
}

// request gets a new token. Like Java, it retries transient failures for e.retryFor,
// unless the current token can serve instead.
func (e *tokenEndpoint) request(ctx context.Context) (*oauth2.Token, error) {
	client := &http.Client{
		Transport: e, Timeout: loginTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // would disclose the secret
	}
	deadline := time.Now().Add(e.retryFor)
	for backoff := e.backoff; ; backoff *= 2 {
		token, err := e.config.Token(context.WithValue(ctx, oauth2.HTTPClient, client))
		wait := min(backoff, time.Until(deadline))
		if err == nil || wait <= 0 || !isTransient(err) || e.currentIsValid() {
			return token, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(wait):
		}
	}
}

func (e *tokenEndpoint) currentIsValid() bool {
	return e.current != nil && time.Until(e.current.Expiry) >= minValidity
}

// isTransient reports whether a token request may succeed later. The statuses are
// those that Java retries, except redirects, which Java follows.
func isTransient(err error) bool {
	if failure, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		status := failure.Response.StatusCode
		if status == http.StatusNotImplemented || status == http.StatusHTTPVersionNotSupported {
			return false
		}
		return status == http.StatusRequestTimeout || status > http.StatusUnsupportedMediaType
	}
	_, network := errors.AsType[*url.Error](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return network && !untrusted
}

// token returns a token, which it renews after 80% of its lifetime. If that
// fails, the old token serves until it is about to expire.
func (e *tokenEndpoint) token(ctx context.Context) (string, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if time.Now().Before(e.renewAt) {
		return e.current.AccessToken, nil
	}
	token, err := e.request(ctx)
	switch {
	case err == nil:
		e.current = token
		e.renewAt = token.Expiry.Add(-max(time.Until(token.Expiry)/5, minValidity))
		if token.Expiry.IsZero() {
			e.renewAt = time.Now().Add(unknownLifetime)
		}
	case ctx.Err() != nil:
		return "", ctx.Err()
	case !e.currentIsValid():
		return "", e.explain(err)
	}
	return e.current.AccessToken, nil
}

const (
	// unknownLifetime is the time for which a token without expires_in is reused.
	unknownLifetime = 30 * time.Second
	// minValidity is the least remaining lifetime of a reused token. A session ends
	// with its token, and a broker refuses to reauthenticate twice in a second.
	minValidity = 10 * time.Second
	// maxTokenResponse is the limit of package oauth2, in bytes.
	maxTokenResponse = 1 << 20
)

// explain describes a failed token request without the response body, the URL's
// query or the client secret.
func (e *tokenEndpoint) explain(err error) *LoginError {
	cause, hint := "the response contains no access token", "check "+oauthEndpoint
	if failure, ok := errors.AsType[*url.Error](err); ok {
		cause = failure.Err.Error()
		if failure.Timeout() {
			cause = fmt.Sprintf("no response within %v", loginTimeout)
		}
		if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
			hint = "set the endpoint's CA with " + httpsCALocation + ", or with an ssl.truststore.location option in " + saslJaasConfig
		}
		if chain, ok := errors.AsType[*ChainError](err); ok {
			hint = chain.Hint
		}
	}
	if response, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		status := response.Response.StatusCode
		cause = strings.TrimSpace(fmt.Sprintf("HTTP %d %s %s", status, response.ErrorCode, response.ErrorDescription))
		switch {
		case response.ErrorCode == "invalid_scope":
			hint = "check " + oauthScope + ", or scope in " + saslJaasConfig
		case response.ErrorCode != "" && status < 500, status == http.StatusUnauthorized, status == http.StatusForbidden:
			hint = "check the client ID and secret, and that the client may use the client credentials grant"
		case status >= 500:
			hint = "check the identity provider"
		}
	}
	id, secret := e.config.ClientID, e.config.ClientSecret
	for _, encode := range []func(string) string{url.QueryEscape, func(s string) string { return s }} {
		header := base64.StdEncoding.EncodeToString([]byte(encode(id) + ":" + encode(secret)))
		cause = strings.NewReplacer(header, "...", encode(secret), "...").Replace(cause)
	}
	return &LoginError{Text: fmt.Sprintf("cannot get an OAuth token from %s: %.300s", e.host, cause), Hint: hint}
}
