package exporter

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v2" // the toolkit's version; v3 takes quadratic time for a large mapping

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/textfile"
	"example.com/readcommitted/internal/escape"
)

// maxWebErrorBytes limits the toolkit's errors, which can quote the whole file.
const maxWebErrorBytes = 1000

// webConfig is the path of exporter-toolkit's file for TLS and basic authentication, or ""
// for neither. The toolkit reads it again for each connection and request.
type webConfig string

// check validates the file and those that it names, and returns the scheme that it selects.
func (c webConfig) check() (scheme string, err error) {
	if c == "" {
		return "http", nil
	}
	config, err := c.load()
	if err == nil {
		err = web.Validate(string(c))
	}
	switch {
	case err != nil:
		return "", &cli.UsageError{Err: fmt.Errorf("--web.config.file: %s", escape.Excerpt(err.Error(), maxWebErrorBytes))}
	case config.TLSConfig.IsEnabled():
		return "https", nil
	default:
		return "http", nil
	}
}

// load must succeed before the toolkit reads the files, which it does without a limit.
func (c webConfig) load() (config web.Config, err error) {
	if err := checkWebFile(string(c)); err != nil {
		return config, err
	}
	text, _, err := textfile.Read(string(c), textfile.ConfigLimit)
	if err != nil {
		return config, err
	}
	if err := yaml.UnmarshalStrict(text, &config); err != nil {
		return config, err
	}
	named := &config.TLSConfig
	named.SetDirectory(filepath.Dir(string(c)))
	return config, cmp.Or(checkWebFile(named.TLSCertPath), checkWebFile(named.TLSKeyPath), checkWebFile(named.ClientCAs))
}

// checkWebFile refuses a file that is too large or not regular. It accepts a missing one, which its reader reports.
func checkWebFile(name string) error {
	info, err := os.Stat(name)
	switch {
	case err != nil:
		return nil
	case !info.Mode().IsRegular():
		// A pipe is empty when it is read again, and an empty file requires no password.
		return fmt.Errorf("%s is not a regular file", name)
	}
	return textfile.ConfigLimit.Check(name, info.Size())
}

// serve is like [http.Server.Serve].
func (c webConfig) serve(a *cli.App, server *http.Server, listener net.Listener) error {
	logger := slog.New(slog.NewTextHandler(warningWriter{a}, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if c != "" {
		c.guard(server, logger)
	}
	return web.Serve(listener, server, &web.FlagConfig{WebConfigFile: new(string(c))}, logger)
}

// guard checks the files before each TLS handshake and request, because they can be replaced.
func (c webConfig) guard(server *http.Server, logger *slog.Logger) {
	refused := func() bool {
		_, err := c.load()
		if err != nil {
			logger.Error("Unable to load --web.config.file", "err", err.Error())
		}
		return err != nil
	}
	server.ConnState = func(conn net.Conn, state http.ConnState) {
		if _, secure := conn.(*tls.Conn); secure && state == http.StateNew && refused() {
			_ = conn.Close() // nothing was written
		}
	}
	// Only this callback runs after web.Serve has installed its handler and before the first request.
	server.BaseContext = func(net.Listener) context.Context {
		toolkit := server.Handler
		server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if refused() {
				http.Error(w, http.StatusText(http.StatusInternalServerError), http.StatusInternalServerError)
				return
			}
			toolkit.ServeHTTP(w, r)
		})
		return context.Background()
	}
}

// warningWriter prints each write as a warning.
type warningWriter struct{ app *cli.App }

func (w warningWriter) Write(line []byte) (int, error) {
	w.app.Warnf("%s", escape.Excerpt(strings.TrimSpace(string(line)), maxWebErrorBytes))
	return len(line), nil
}
