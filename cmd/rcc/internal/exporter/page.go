package exporter

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
)

// page is the metrics of a collection in Prometheus's text format, compressed with gzip. A
// registry would hold hundreds of bytes for each series, and copy them for each scrape.
type page struct {
	compressed []byte
	hasData    bool // see [collection.hasData]
}

// render encodes a registry and families.
func render(registry prometheus.Gatherer, families []family) (*page, error) {
	var buf bytes.Buffer
	compressor, _ := gzip.NewWriterLevel(&buf, gzip.BestSpeed) // the level is valid
	w := bufio.NewWriter(compressor)
	gathered, err := registry.Gather()
	if err != nil {
		return nil, err
	}
	for _, f := range gathered {
		if _, err := expfmt.MetricFamilyToText(w, f); err != nil {
			return nil, err
		}
	}
	escaped := escapedLabels{}
	for _, f := range families {
		f.write(w, escaped)
	}
	if err := w.Flush(); err != nil {
		return nil, err
	}
	err = compressor.Close()
	return &page{compressed: buf.Bytes()}, err
}

var (
	helpEscaper  = strings.NewReplacer(`\`, `\\`, "\n", `\n`)
	labelEscaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)
)

// escapedLabels caches the text form of label values, most of which repeat.
type escapedLabels map[string]string

func (e escapedLabels) of(value string) string {
	text, ok := e[value]
	if !ok {
		text = labelEscaper.Replace(strings.ToValidUTF8(value, "\uFFFD")) // invalid UTF-8 would fail the whole scrape
		e[value] = text
	}
	return text
}

// write writes the family as expfmt does, unless it has no series. expfmt needs all series as
// messages first, which takes a third of a large collection's CPU time. w keeps any error for Flush.
func (f family) write(w *bufio.Writer, escaped escapedLabels) {
	header := fmt.Sprintf("# HELP %s %s\n# TYPE %[1]s gauge\n", f.name, helpEscaper.Replace(f.help))
	var line []byte
	for l, value := range f.series {
		line = append(line[:0], header...)
		header = ""
		line = append(line, f.name...)
		separator := byte('{')
		for i, name := range f.labelNames {
			if l[i] == "" {
				continue
			}
			line = append(line, separator)
			line = append(line, name...)
			line = append(line, `="`...)
			line = append(line, escaped.of(l[i])...)
			line = append(line, '"')
			separator = ','
		}
		if separator == ',' {
			line = append(line, '}')
		}
		line = append(line, ' ')
		line = strconv.AppendFloat(line, value, 'g', -1, 64)
		line = append(line, '\n')
		_, _ = w.Write(line)
	}
}

func (e *exporter) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", e.serveMetrics)
	mux.HandleFunc("GET /-/healthy", serveHealthy)
	mux.HandleFunc("GET /-/ready", e.serveReady)
	mux.Handle("GET /{$}", http.RedirectHandler("/metrics", http.StatusFound))
	return mux
}

func (e *exporter) serveMetrics(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", string(expfmt.NewFormat(expfmt.TypeTextPlain)))
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Vary", "Accept-Encoding")
	switch p := e.latest.Load(); {
	case acceptsGzip(r):
		w.Header().Set("Content-Encoding", "gzip")
		_, _ = w.Write(p.compressed) // the client has gone
	default:
		if plain, err := gzip.NewReader(bytes.NewReader(p.compressed)); err == nil {
			_, _ = io.Copy(w, plain)
		}
	}
}

// acceptsGzip ignores gzip with a weight, because an uncompressed response is always valid.
func acceptsGzip(r *http.Request) bool {
	return slices.ContainsFunc(strings.Split(r.Header.Get("Accept-Encoding"), ","), func(encoding string) bool {
		return strings.TrimSpace(encoding) == "gzip"
	})
}
