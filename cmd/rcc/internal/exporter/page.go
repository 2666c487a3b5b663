package exporter

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
)

// page is the metrics of a collection in Prometheus's text format, compressed with gzip. A
// registry would hold hundreds of bytes for each series, and copy them for each scrape.
type page struct {
	compressed []byte
	hasData    bool // see [collection.hasData]
}

// render encodes a registry and families. It holds only one family at a time.
func render(registry prometheus.Gatherer, families []family) (*page, error) {
	var buf bytes.Buffer
	w, _ := gzip.NewWriterLevel(&buf, gzip.BestSpeed) // the level is valid
	gathered, err := registry.Gather()
	if err != nil {
		return nil, err
	}
	for _, f := range gathered {
		if _, err := expfmt.MetricFamilyToText(w, f); err != nil {
			return nil, err
		}
	}
	for _, f := range families {
		if encoded := f.encode(); len(encoded.Metric) > 0 {
			if _, err := expfmt.MetricFamilyToText(w, encoded); err != nil {
				return nil, err
			}
		}
	}
	err = w.Close()
	return &page{compressed: buf.Bytes()}, err
}

func (f family) encode() *dto.MetricFamily {
	encoded := &dto.MetricFamily{Name: &f.name, Help: &f.help, Type: dto.MetricType_GAUGE.Enum()}
	var pairs [len(labels{})]map[string]*dto.LabelPair // most values repeat
	for i := range f.labelNames {
		pairs[i] = map[string]*dto.LabelPair{}
	}
	for l, value := range f.series {
		m := &dto.Metric{Gauge: &dto.Gauge{Value: &value}, Label: make([]*dto.LabelPair, 0, len(f.labelNames))}
		for i, text := range l[:len(f.labelNames)] {
			if text == "" {
				continue
			}
			if pairs[i][text] == nil { // invalid UTF-8 would fail the whole scrape
				pairs[i][text] = &dto.LabelPair{Name: &f.labelNames[i], Value: new(strings.ToValidUTF8(text, "\uFFFD"))}
			}
			m.Label = append(m.Label, pairs[i][text])
		}
		encoded.Metric = append(encoded.Metric, m)
	}
	return encoded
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
