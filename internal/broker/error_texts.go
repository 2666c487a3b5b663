package broker

import "strings"

// This file has every match on the text of an error from kgo, and on some that it passes on
// from the standard library. These errors have no exported type or value.

// IsUnknownBroker reports whether a request failed because its broker is missing from
// kgo's metadata.
func IsUnknownBroker(err error) bool { return hasText(err, "unknown broker") }

// IsTooLarge reports whether a request exceeded kgo.BrokerMaxWriteBytes, or its response
// kgo.BrokerMaxReadBytes.
func IsTooLarge(err error) bool {
	return IsRequestTooLarge(err) || hasText(err, "BrokerMaxReadBytes")
}

// IsRequestTooLarge reports whether a request exceeded kgo.BrokerMaxWriteBytes.
func IsRequestTooLarge(err error) bool { return hasText(err, "BrokerMaxWriteBytes") }

// IsSASLFallback reports whether kgo has dropped a connection to try another SASL mechanism
// on a new one. Hooks get the result of that attempt first.
func IsSASLFallback(err error) bool { return hasText(err, "listed another mechanism") }

// IsConnectionDead reports whether kgo closed a request's connection for another cause.
func IsConnectionDead(err error) bool { return hasText(err, "connection has died") }

// IsDialCancelled reports whether a dial ended because its context was cancelled.
func IsDialCancelled(err error) bool { return hasText(err, "operation was canceled") }

// IsDial reports whether a connection could not be established. kgo treats the TLS handshake
// as part of the dial.
func IsDial(err error) bool { return hasText(err, "dial") }

// IsDialerError reports whether the dialer failed with an error that is not from crypto/tls or
// crypto/x509.
func IsDialerError(err error) bool {
	return hasText(err, "unable to dial: ") && !hasText(err, "tls: ") && !hasText(err, "x509: ")
}

// IsPlaintextToTLS reports whether kgo got a TLS alert in place of a response.
func IsPlaintextToTLS(err error) bool { return hasText(err, "appear to be a tls alert") }

// IsOtherProtocol reports whether kgo received bytes that are neither a Kafka response nor a
// TLS alert.
func IsOtherProtocol(err error) bool {
	return hasText(err, "invalid large response size") && !hasText(err, "tls alert")
}

// IsUnparsableCertificate reports whether crypto/tls could not parse one of the server's
// certificates.
func IsUnparsableCertificate(err error) bool {
	return hasText(err, "tls: failed to parse certificate from server")
}

// lacksRequest reports whether the broker or kgo.MaxVersions has no usable version of a request.
func lacksRequest(err error) bool {
	return hasText(err, "broker is too old") || hasText(err, "request key is unknown")
}

func hasText(err error, text string) bool { return err != nil && strings.Contains(err.Error(), text) }
