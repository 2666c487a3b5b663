package report

import (
	"bytes"
	"fmt"
	"image/color"
	"math"
	"os"
	"slices"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/result"
	"example.com/readcommitted/bench/internal/workload"
)

// The layout, in points.
const (
	chartWidth  = 660
	legendWidth = 90
	margin      = 8
	rowHeight   = 19
	frameHeight = 70 // of a panel's title and axis
)

// labelled is the client whose ratio to kgo is printed in each row.
const labelled = "rc"

var (
	blue   = color.RGBA{0x00, 0x5a, 0xb5, 0xff}
	orange = color.RGBA{0xd5, 0x5e, 0x00, 0xff}
	gray   = color.Gray{0x80}
	sans   = font.Font{Typeface: "Liberation", Variant: "Sans", Size: 10}
)

// glyphs gives a family of clients one color. The order is that of the legend.
var glyphs = []struct {
	client string
	style  draw.GlyphStyle
}{
	{"rc", draw.GlyphStyle{Color: blue, Radius: 4.5, Shape: draw.CircleGlyph{}}},
	{"rc-reuse", draw.GlyphStyle{Color: blue, Radius: 4.5, Shape: draw.RingGlyph{}}},
	{"kgo", draw.GlyphStyle{Color: orange, Radius: 4, Shape: draw.BoxGlyph{}}},
	{"kgo-recycle", draw.GlyphStyle{Color: orange, Radius: 4, Shape: draw.SquareGlyph{}}},
	{"kgo-tuned", draw.GlyphStyle{Color: orange, Radius: 5, Shape: draw.PyramidGlyph{}}},
	{"floor", draw.GlyphStyle{Color: blue, Radius: 4, Shape: draw.PlusGlyph{}}},
	{"sarama", draw.GlyphStyle{Color: gray, Radius: 4, Shape: draw.TriangleGlyph{}}},
	{"confluent", draw.GlyphStyle{Color: gray, Radius: 4, Shape: draw.CrossGlyph{}}},
	{"librdkafka", draw.GlyphStyle{Color: gray, Radius: 4, Shape: draw.PlusGlyph{}}},
	{"java", draw.GlyphStyle{Color: gray, Radius: 2.5, Shape: draw.CircleGlyph{}}},
}

// panel is a dot plot with a line for each row and a logarithmic axis.
type panel struct {
	title, axis string
	rows        []result.Row
	metric      metric
	relative    bool // to kgo
	heap        int
}

// Chart writes an SVG file with each library's catch-up speed over TCP to a default broker,
// and its CPU time relative to kgo's, at the first heap size. It omits a panel that has no figures.
// The last line names the run, because the chart is shown without its tables.
func Chart(f result.File, path string) error {
	tcp := filter(f.Rows, workload.TCP, job.CatchUp)
	rows := filter(f.Rows, workload.Loopback, job.Backlog, job.Handler, job.Group, job.Slow, job.Tail)
	clients, _ := axes(slices.Concat(tcp, rows))
	_, heaps := axes(rows)
	_, tcpHeaps := axes(tcp)
	panels := slices.DeleteFunc([]panel{
		{"Catching up over TCP from a default broker, by round-trip time", "MB/s (higher is better)", tcp, speed, false, tcpHeaps[0]},
		{"CPU time per delivered record, " + heapName(heaps[0]), "ratio to kgo (lower is better)", rows, cpu, true, heaps[0]},
	}, func(p panel) bool {
		return !slices.ContainsFunc(clients, func(client string) bool { return len(p.points(client)) > 0 })
	})
	height := vg.Length(2*margin + rowHeight)
	for _, p := range panels {
		height += p.height()
	}
	image := vgsvg.New(chartWidth, max(height, vg.Length(rowHeight*len(glyphs))))
	page := draw.New(image)
	page.SetColor(color.White)
	page.Fill(page.Path())
	page = draw.Crop(page, margin, -margin, margin, -margin)
	l := legend(clients)
	l.Draw(page)
	page.FillText(l.TextStyle, page.Min, f.Date+": "+f.Machine)
	page.Max.X -= legendWidth
	for _, p := range panels {
		dots, err := p.plot()
		if err != nil {
			return err
		}
		page.Min.Y = page.Max.Y - p.height()
		dots.Draw(draw.Crop(page, 0, 0, margin, 0))
		page.Max.Y = page.Min.Y
	}
	var svg bytes.Buffer
	if _, err := image.WriteTo(&svg); err != nil {
		return err
	}
	return os.WriteFile(path, svg.Bytes(), 0o644)
}

func legend(clients []string) *plot.Legend {
	l := plot.NewLegend()
	l.Top = true
	l.TextStyle.Font = sans
	l.Padding = 3
	l.YOffs = -rowHeight
	for _, g := range glyphs {
		if slices.Contains(clients, g.client) {
			l.Add(g.client, &plotter.Scatter{GlyphStyle: g.style})
		}
	}
	return &l
}

func (p panel) height() vg.Length { return vg.Length(frameHeight + rowHeight*len(p.rows)) }

func (p panel) plot() (*plot.Plot, error) {
	chart := plot.New()
	chart.Title.Text = p.title
	chart.X.Label.Text = p.axis
	chart.Title.TextStyle.Font = font.From(sans, 13)
	chart.Title.Padding = 4
	chart.X.Label.TextStyle.Font = sans
	chart.X.Tick.Label.Font = sans
	chart.Y.Tick.Label.Font = sans
	grid := plotter.NewGrid()
	grid.Vertical.Color = color.Gray{0xd8}
	grid.Horizontal.Color = color.Gray{0xd8}
	chart.Add(grid)
	for _, g := range slices.Backward(glyphs) { // the first is on top
		dots, err := plotter.NewScatter(p.points(g.client))
		if err != nil {
			return nil, err
		}
		dots.GlyphStyle = g.style
		chart.Add(dots)
	}
	var steps, titles plot.ConstantTicks
	for exponent := -2; exponent <= 4; exponent++ {
		for _, digit := range []float64{1, 2, 5} {
			x := digit * math.Pow10(exponent)
			steps = append(steps, plot.Tick{Value: x, Label: fmt.Sprintf("%.*f", max(0, -exponent), x)})
		}
	}
	for i, row := range p.rows {
		title := row.Title
		if ratio := p.ratio(row, labelled); ratio > 0 {
			title += fmt.Sprintf("  (%s: %.1f x kgo)", labelled, ratio)
		}
		titles = append(titles, plot.Tick{Value: float64(-i), Label: title})
	}
	chart.X.Scale = plot.LogScale{}
	chart.X.Tick.Marker = steps
	chart.Y.Tick.Marker = titles
	chart.X.Min = chart.X.Min / 1.3
	chart.X.Max = chart.X.Max * 1.3
	chart.Y.Min = 0.5 - float64(len(p.rows))
	chart.Y.Max = 0.5
	return chart, nil
}

// ratio returns 0 unless both the client and kgo were measured.
func (p panel) ratio(row result.Row, client string) float64 {
	c := row.Cell(client, p.heap)
	return p.metric.ratio(c, row.Cell(c.Baseline, p.heap)).value
}

func (p panel) points(client string) (points plotter.XYs) {
	for i, row := range p.rows {
		x := p.metric.median(row.Cell(client, p.heap))
		if p.relative {
			x = p.ratio(row, client)
		}
		if x > 0 {
			points = append(points, plotter.XY{X: x, Y: float64(-i)})
		}
	}
	return points
}
