package installtest

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestInstallByVersion(t *testing.T) {
	r := publish(t)

	t.Run("modules require this release and replace nothing", func(t *testing.T) {
		for _, file := range r.modules {
			require.Empty(t, file.Replace, file.Module.Mod.Path)
			for _, required := range file.Require {
				if strings.HasPrefix(required.Mod.Path, library) {
					require.Equal(t, r.version, required.Mod.Version, file.Module.Mod.Path)
				}
			}
		}
	})

	t.Run("library", func(t *testing.T) {
		dir := newProgram(t, library+"/rcconsumer")
		r.run(t, dir, "go", "get", library+"@"+r.version)
		r.run(t, dir, "go", "mod", "tidy")
		r.run(t, dir, "go", "run", ".")
		graph := strings.Fields(r.run(t, dir, "go", "list", "-m", "-f", "{{.Path}}", "all"))
		t.Logf("%d modules: %s", len(graph), graph)
		require.LessOrEqual(t, len(graph), 15)
	})

	t.Run("public packages build on kgo's dependencies", func(t *testing.T) {
		dir := newProgram(t)
		r.run(t, dir, "go", "get", library+"/...@"+r.version)
		args := []string{"list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}"}
		for path := range strings.FieldsSeq(r.run(t, dir, "go", "list", library+"/...")) {
			if !strings.Contains(path, "/internal/") {
				args = append(args, path)
			}
		}
		require.Contains(t, args, library+"/rcconsumer")
		for path := range strings.FieldsSeq(r.run(t, dir, "go", args...)) {
			require.Regexp(t, `^(`+regexp.QuoteMeta(library)+`|github\.com/(twmb/franz-go.*|klauspost/compress|pierrec/lz4/v4))$`, path)
		}
	})

	t.Run("an adopter keeps its versions of rcc's dependencies", func(t *testing.T) {
		const cobra, aws = "github.com/spf13/cobra", "github.com/aws/aws-sdk-go-v2"
		dir := newProgram(t, cobra, aws+"/aws", library+"/rcconsumer")
		r.run(t, dir, "go", "get", cobra+"@v1.8.1", aws+"@v1.36.3")
		r.run(t, dir, "go", "get", library+"@"+r.version)
		r.run(t, dir, "go", "mod", "tidy")
		require.Equal(t, cobra+" v1.8.1\n"+aws+" v1.36.3\n", r.run(t, dir, "go", "list", "-m", cobra, aws))
	})

	for _, module := range []string{"/rcpostgres", "/rcprom", "/rckafkago"} {
		t.Run(module[1:]+" alone", func(t *testing.T) {
			dir := newProgram(t, library+module)
			r.run(t, dir, "go", "get", library+module+"@"+r.version)
			r.run(t, dir, "go", "run", ".")
		})
	}

	t.Run("rcc", func(t *testing.T) {
		dir := t.TempDir()
		r.run(t, dir, "go", "install", library+"/cmd/rcc@"+r.version)
		rcc := filepath.Join(r.bin, "rcc")
		require.Contains(t, r.run(t, dir, rcc, "--version"), r.version)
		require.Contains(t, r.run(t, dir, rcc, "demo"), "aborted")

		broker, ca, handshakes := listenTLS(t)
		writeFile(t, dir, "ca.pem", ca)
		consume := r.command(t, dir, rcc, "consume", "t", "-b", broker, "-X", "security.protocol=ssl", "-X", "ssl.ca.location=ca.pem")
		exited := make(chan []byte, 1)
		go func() {
			output, _ := consume.CombinedOutput() // the end of the test kills it
			exited <- output
		}()
		select {
		case err := <-handshakes:
			require.NoError(t, err)
		case output := <-exited:
			require.NotEmpty(t, handshakes, "rcc did not connect:\n%s", output)
			require.NoError(t, <-handshakes)
		}
	})
}

// newProgram returns the directory of a new module that imports the packages.
func newProgram(t *testing.T, packages ...string) string {
	t.Helper()
	source := "package main\n\n"
	for _, path := range packages {
		source += fmt.Sprintf("import _ %q\n", path)
	}
	dir := t.TempDir()
	writeFile(t, dir, "go.mod", "module adopter\n\ngo 1.26.0\n")
	writeFile(t, dir, "main.go", source+"\nfunc main() {}\n")
	return dir
}

// listenTLS accepts one connection and reports the result of its handshake. The
// server's CA, which it returns as PEM, has a negative serial number.
func listenTLS(t *testing.T) (address, ca string, handshakes <-chan error) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	expiry := time.Now().Add(time.Hour)
	issuer := &x509.Certificate{SerialNumber: big.NewInt(0x7f), NotAfter: expiry, IsCA: true, BasicConstraintsValid: true}
	issuer.Subject.CommonName = "root"
	issuerDER, err := x509.CreateCertificate(rand.Reader, issuer, issuer, key.Public(), key)
	require.NoError(t, err)
	// Go creates no negative serial number, and does not check a root's signature.
	issuerDER = bytes.Replace(issuerDER, []byte{0x02, 1, 0x7f}, []byte{0x02, 1, 0xff}, 1)
	ca = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuerDER}))
	_, err = x509.ParseCertificate(issuerDER)
	require.ErrorContains(t, err, "negative serial number", "Go's default")

	server := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: expiry, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	serverDER, err := x509.CreateCertificate(rand.Reader, server, issuer, key.Public(), key)
	require.NoError(t, err)
	config := &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{serverDER}, PrivateKey: key}}}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })
	result := make(chan error, 1)
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			result <- err
			return
		}
		defer conn.Close()
		result <- tls.Server(conn, config).Handshake()
	}()
	return listener.Addr().String(), ca, result
}
