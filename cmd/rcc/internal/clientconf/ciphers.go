package clientconf

import (
	"crypto/tls"
	"slices"
	"strings"
)

// tls13Suites is the number of TLS 1.3 cipher suites in crypto/tls, which always
// offers all of them.
const tls13Suites = 3

// configureCipherSuites applies ssl.cipher.suites: a list of IANA names as in
// Java, or an OpenSSL cipher list. Suites that crypto/tls lacks are skipped.
func (l *loader) configureCipherSuites(config *tls.Config) {
	s, ok := l.get(cipherSuites)
	if !ok {
		return
	}
	l.config.CipherSuites = true
	terms := splitList(strings.ToUpper(strings.ReplaceAll(s.value, ":", ",")))
	var tls13 int
	for _, suite := range append(tls.CipherSuites(), tls.InsecureCipherSuites()...) {
		switch {
		case !selects(terms, suite):
		case slices.Contains(suite.SupportedVersions, tls.VersionTLS13):
			tls13++
		default:
			config.CipherSuites = append(config.CipherSuites, suite.ID)
		}
	}
	if len(config.CipherSuites) == 0 {
		config.MinVersion = tls.VersionTLS13
	}
	// Java's list covers TLS 1.3, and OpenSSL's does not.
	if tls13 == 0 && slices.ContainsFunc(terms, func(term string) bool { return strings.HasPrefix(term, "TLS_") }) {
		config.MaxVersion = tls.VersionTLS12
	}
	switch {
	case len(config.CipherSuites)+tls13 == 0, config.MaxVersion != 0 && config.MaxVersion < config.MinVersion:
		l.addProblem(s, "add one, such as TLS_AES_256_GCM_SHA384 or TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "lists no supported cipher suite for the enabled TLS versions")
	case tls13 > 0 && tls13 < tls13Suites && config.MaxVersion != tls.VersionTLS12:
		l.config.warn("%s cannot restrict TLS 1.3: the %s may choose any AES-GCM or ChaCha20-Poly1305 suite", cipherSuites, l.server)
	}
}

// selects reports whether a cipher list includes a suite. As in OpenSSL, a term
// is a name or keywords joined by +. The prefix - removes suites, ! removes them
// for good, and + only reorders them.
func selects(terms []string, suite *tls.CipherSuite) bool {
	names := cipherNames(suite)
	selected := false
	for _, term := range terms {
		term, _, _ = strings.Cut(term, "@") // @STRENGTH or @SECLEVEL
		words := strings.Split(strings.TrimLeft(term, "!-"), "+")
		if slices.ContainsFunc(words, func(word string) bool { return !slices.Contains(names, word) }) {
			continue
		}
		switch {
		case term[0] == '!':
			return false
		case term[0] == '-':
			selected = false
		case !suite.Insecure || slices.Contains(names[:2], term): // keywords select no weak suite
			selected = true
		}
	}
	return selected
}

var opensslName = strings.NewReplacer("TLS_RSA_WITH_", "", "TLS_", "", "WITH_", "", "AES_", "AES", "CBC_", "", "POLY1305_SHA256", "POLY1305", "_", "-")

// cipherKeywords maps a part of an IANA name to the OpenSSL keywords that match
// it, in upper case.
var cipherKeywords = map[string]string{
	"_WITH_": "ALL DEFAULT HIGH", "_ECDHE_": "ECDHE EECDH ECDH KECDHE KEECDH", "TLS_RSA_": "RSA KRSA",
	"_RSA_": "ARSA", "_ECDSA_": "ECDSA AECDSA", "_AES_": "AES", "_AES_128_": "AES128", "_AES_256_": "AES256",
	"_GCM_": "AESGCM TLSV1.2", "_CBC_": "CBC", "_CHACHA20_": "CHACHA20 TLSV1.2", "_SHA_": "SHA SHA1 SSLV3 TLSV1 TLSV1.0",
	"_CBC_SHA256_": "SHA256", "_3DES_": "3DES", "_RC4_": "RC4",
}

// cipherNames returns the IANA name, the OpenSSL name and the OpenSSL keywords of
// a suite. A TLS 1.3 suite has only its IANA name.
func cipherNames(suite *tls.CipherSuite) []string {
	if slices.Contains(suite.SupportedVersions, tls.VersionTLS13) {
		return []string{suite.Name}
	}
	names := []string{suite.Name, opensslName.Replace(suite.Name)}
	for part, keywords := range cipherKeywords {
		if strings.Contains(suite.Name+"_", part) {
			names = append(names, strings.Fields(keywords)...)
		}
	}
	return names
}
