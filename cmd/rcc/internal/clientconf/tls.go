package clientconf

import "crypto/tls"

func (l *loader) tlsConfig() clientTLS {
	trust := l.trustedCAs()
	config := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: trust.pool(), Certificates: l.clientCertificates()}
	l.config.ClientCertificate = len(config.Certificates) > 0
	l.configureTLSVersions(config)
	l.configureCipherSuites(config)
	c := clientTLS{base: config, trust: trust}
	l.configureVerification(&c)
	return c
}

// configureTLSVersions applies ssl.enabled.protocols.
func (l *loader) configureTLSVersions(config *tls.Config) {
	s, ok := l.get(enabledProtocols)
	if !ok {
		return
	}
	var low, high uint16
	for _, name := range splitList(s.value) {
		version := uint16(tls.VersionTLS12)
		switch normalize(name) {
		case "TLSV1.2":
		case "TLSV1.3":
			version = tls.VersionTLS13
		case "SSLV2HELLO", "SSLV3", "TLSV1", "TLSV1.1": // obsolete; skipped in favour of the other listed versions
			continue
		default:
			l.addProblem(s, "", "want TLSv1.2, TLSv1.3 or both")
			return
		}
		if low == 0 || version < low {
			low = version
		}
		high = max(high, version)
	}
	if low == 0 {
		l.addProblem(s, "", "want TLSv1.2, TLSv1.3 or both; older versions are not supported")
		return
	}
	config.MinVersion = low
	config.MaxVersion = high
}

// configureVerification disables certificate or hostname verification if the
// properties request it.
func (l *loader) configureVerification(c *clientTLS) {
	if s, ok := l.get(certificateVerification); ok && !l.boolean(s) {
		c.skipChain = true
		l.config.warn("%s certificates are not verified: %s is false", l.server, certificateVerification)
		return
	}
	s, ok := l.settings[endpointIdentification] // not l.get: as in Java, an empty value means "none"
	if !ok {
		return
	}
	if s.value != "" {
		switch l.oneOf(s, "https", "none") {
		case "https", "":
			return
		}
	}
	c.skipHostname = true
	l.config.warn("%s hostnames are not verified: %s is none or empty", l.server, endpointIdentification)
}
