package report

import (
	"fmt"
	"slices"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/plotutil"
	"gonum.org/v1/plot/vg"

	"example.com/readcommitted/bench/internal/result"
)

// Chart draws each library's CPU time relative to kgo's, at the first heap size. The
// extension of path selects the format. Without figures for kgo the chart is empty.
func Chart(f result.File, path string) error {
	rows, _ := split(f.Rows)
	clients, heaps := axes(rows)
	slices.Reverse(rows)
	p := plot.New()
	p.Title.Text = "CPU time per delivered record, " + heapName(heaps[0])
	p.X.Label.Text = "ratio to kgo (lower is better)"
	p.X.Min, p.X.Max = 0.5, 2
	p.Legend.Top = true
	p.Add(plotter.NewGrid())
	for i, client := range clients {
		dots, err := plotter.NewScatter(ratios(rows, client, heaps[0]))
		if err != nil {
			return err
		}
		dots.Color, dots.Shape, dots.Radius = plotutil.DarkColors[i%len(plotutil.DarkColors)], plotutil.Shape(i+firstSolidShape), 4
		p.Add(dots)
		p.Legend.Add(client, dots)
	}
	var powers, titles plot.ConstantTicks
	for x := 1.0 / 16; x <= 64; x *= 2 {
		powers = append(powers, plot.Tick{Value: x, Label: fmt.Sprint(x)})
	}
	for y, row := range rows {
		titles = append(titles, plot.Tick{Value: float64(y), Label: row.Title})
	}
	p.X.Scale, p.X.Tick.Marker, p.Y.Tick.Marker = plot.LogScale{}, powers, titles
	p.X.Min, p.X.Max = p.X.Min/1.2, p.X.Max*2.5 // leaves room for the legend
	p.Y.Min, p.Y.Max = -0.5, float64(len(rows))
	return p.Save(9*vg.Inch, vg.Length(140+20*len(rows)), path)
}

// firstSolidShape is an index into plotutil's shapes.
const firstSolidShape = 5

func ratios(rows []result.Row, client string, heap int) (points plotter.XYs) {
	for y, row := range rows {
		c := row.Cell(client, heap)
		if value, base := cpu.median(c), cpu.median(row.Cell(c.Baseline, heap)); value > 0 && base > 0 {
			points = append(points, plotter.XY{X: value / base, Y: float64(y)})
		}
	}
	return points
}
