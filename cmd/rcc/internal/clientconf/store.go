package clientconf

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"regexp"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/textfile"
)

// storeError explains why a certificate or key is unusable. It never contains
// key material.
type storeError struct {
	text string
	hint string
}

// storeFormat is the file format of a key store or trust store.
type storeFormat int

const (
	storeUnknown storeFormat = iota
	storePEM
	storePKCS12 // also matches a single DER certificate or key
	storeJKS
	storeJCEKS
)

// detectFormat detects a store's format from its content. Java does the same: it
// reads PKCS#12 even when the configured type is the default, JKS.
func detectFormat(text []byte) storeFormat {
	switch {
	case bytes.HasPrefix(text, []byte{0xfe, 0xed, 0xfe, 0xed}):
		return storeJKS
	case bytes.HasPrefix(text, []byte{0xce, 0xce, 0xce, 0xce}):
		return storeJCEKS
	case bytes.Contains(text, []byte("-----BEGIN ")):
		return storePEM
	case len(text) > 1 && text[0] == 0x30 && text[1] >= 0x80: // ASN.1 SEQUENCE with a long-form length
		return storePKCS12
	}
	return storeUnknown
}

// unsupportedFormat returns the error for a store that is not PEM, PKCS#12 or
// JKS.
func unsupportedFormat(path string, text []byte) *storeError {
	if detectFormat(text) == storeJCEKS {
		return &storeError{
			text: path + ": the JCEKS format is not supported",
			hint: fmt.Sprintf("convert it: keytool -importkeystore -srckeystore %s -destkeystore %s.p12 -deststoretype PKCS12", path, path),
		}
	}
	return &storeError{text: path + ": not a PEM, PKCS#12 or JKS store"}
}

// checkPEM returns an error unless the file is in PEM format.
func checkPEM(path string, text []byte) *storeError {
	switch detectFormat(text) {
	case storePEM:
		return nil
	case storePKCS12:
		if _, err := x509.ParseCertificate(text); err == nil {
			return &storeError{
				text: path + ": the certificate is in DER format, want PEM",
				hint: fmt.Sprintf("convert it: openssl x509 -inform DER -in %s -out %s.pem", path, path),
			}
		}
		return &storeError{
			text: path + ": not in PEM format",
			hint: "for a PKCS#12 store, use " + keystoreLocation + " or " + truststoreLocation,
		}
	case storeJKS, storeJCEKS:
		return &storeError{text: path + ": not in PEM format", hint: "for a Java store, use " + keystoreLocation + " or " + truststoreLocation}
	default:
		return &storeError{text: path + ": not in PEM format"}
	}
}

// pemBlock matches a PEM block without headers, with or without line breaks.
var pemBlock = regexp.MustCompile(`-----BEGIN ([A-Z0-9 ]+)-----([^-]*)-----END ([A-Z0-9 ]+)-----`)

var pemIndent = regexp.MustCompile(`(?m)^[ \t]+`)

// pemEscapes is safe in every dialect, because PEM has no backslashes of its own.
var pemEscapes = strings.NewReplacer(`\n`, "\n", `\r`, "\r", `\t`, "\t")

// inlinePEM restores the line breaks of a PEM property value, which encoding/pem
// needs. Line continuation removes them, and a value on one line has a literal \n.
func inlinePEM(value string) []byte {
	value = pemIndent.ReplaceAllString(pemEscapes.Replace(value), "")
	return pemBlock.ReplaceAllFunc([]byte(value), func(block []byte) []byte {
		parts := pemBlock.FindSubmatch(block)
		return fmt.Appendf(nil, "\n-----BEGIN %s-----\n%s\n-----END %s-----\n", parts[1], bytes.Join(bytes.Fields(parts[2]), []byte("\n")), parts[3])
	})
}

// decodePEM returns a PEM file in the encoding and layout that encoding/pem
// reads, and any other file unchanged. It fails for PEM in unreadable UTF-16.
func decodePEM(data []byte) ([]byte, error) {
	switch text, err := textfile.Decode(data); {
	case strings.Contains(text, "-----BEGIN "):
		return inlinePEM(text), nil
	case bytes.Contains(data, []byte("-\x00B\x00E\x00G\x00I\x00N")): // a binary store is no text either, but lacks this
		return data, err
	}
	return data, nil
}

// pemKey parses the first private key in PEM data.
func pemKey(text []byte, password string) (any, *storeError) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		switch block.Type {
		case "PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY", "ENCRYPTED PRIVATE KEY":
			return parseKey(block, password)
		}
	}
	return nil, &storeError{text: "no PEM private key found"}
}
