package exporter

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"

	"github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v3"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// webConfig is the path of exporter-toolkit's file for TLS and basic authentication, or ""
// for neither. The toolkit reads it again for each connection and request.
type webConfig string

// check validates the file and those that it names, and returns the scheme that it selects.
func (c webConfig) check() (scheme string, err error) {
	if c == "" {
		return "http", nil
	}
	config, err := c.load()
	switch {
	case err != nil:
		return "", &cli.UsageError{Err: fmt.Errorf("--web.config.file: %w", err)}
	case config.TLSConfig.IsEnabled():
		return "https", nil
	default:
		return "http", nil
	}
}

func (c webConfig) load() (config web.Config, err error) {
	if info, err := os.Stat(string(c)); err == nil && !info.Mode().IsRegular() {
		// A pipe is empty when it is read again, and an empty file requires no password.
		return config, fmt.Errorf("%s is not a regular file", c)
	}
	if err := web.Validate(string(c)); err != nil {
		return config, err
	}
	text, err := os.ReadFile(string(c))
	if err != nil {
		return config, err
	}
	err = yaml.Unmarshal(text, &config)
	return config, err
}

// serve is like [http.Server.Serve].
func (c webConfig) serve(a *cli.App, server *http.Server, listener net.Listener) error {
	logger := slog.New(slog.NewTextHandler(warningWriter{a}, &slog.HandlerOptions{Level: slog.LevelWarn}))
	return web.Serve(listener, server, &web.FlagConfig{WebConfigFile: new(string(c))}, logger)
}

// warningWriter prints each write as a warning.
type warningWriter struct{ app *cli.App }

func (w warningWriter) Write(line []byte) (int, error) {
	w.app.Warnf("%s", strings.TrimSpace(string(line)))
	return len(line), nil
}
