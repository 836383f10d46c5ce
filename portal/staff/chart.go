package staff

import (
	"fmt"
	"math"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// chart is mail in and out as SVG: two lines, and the figures below them. Where nothing was counted
// there is no line.
type chart struct {
	Over  string      // "24 hours"
	Lines []chartLine // of the grid, from the top
	Marks []chartMark // times below it
	Spots []chartSpot
	Rows  []chartRow
	Width string // of a spot

	Area, In, Out string // paths in a box of 1430 by 400

	NowIn, NowOut, AllIn, AllOut int64
	Gap                          time.Time // nothing is known before this moment; zero: all is
}

type chartLine struct {
	Y    int
	Text int64
}

type chartMark struct {
	X, Text string
	Last    bool
}

type chartSpot struct {
	X        string
	From, To time.Time
	In, Out  int64 // a minute
}

type chartRow struct {
	From, To                 time.Time
	In, Out, MostIn, MostOut int64
	Part                     bool // a part of it was not counted
}

const (
	chartWide   = 1430
	chartHigh   = 400
	chartTop    = 20 // of the lines, in pixels, as the style sheet has it
	chartPixels = 168
	nowMinutes  = 5 // that "now" is the mean of
)

// span is what a chart is about, all in minutes. A node that has just begun to count shows its first
// two hours: over a day they would be a dot.
type span struct {
	name                         string
	all, point, spot, row, marks int
}

var spans = []span{{"2 hours", 120, 1, 5, 10, 30}, {"24 hours", 24 * 60, 10, 60, 120, 240}}

// flowed is the flow of a whole span; known says from which minute on.
type flowed struct {
	span
	from    time.Time
	known   int
	in, out []int64
}

func flowOf(f *wire.Flow) (d flowed) {
	n := min(len(f.In), len(f.Out))
	d.span = spans[0]
	if n > d.all {
		d.span = spans[1]
	}
	d.in, d.out = make([]int64, d.all), make([]int64, d.all)
	n = min(n, d.all)
	d.known = d.all - n
	copy(d.in[d.known:], f.In[len(f.In)-n:])
	copy(d.out[d.known:], f.Out[len(f.Out)-n:])
	d.from = f.From.Add(time.Duration(len(f.In)-d.all) * time.Minute)
	return d
}

func (d *flowed) sum(from, to int) (in, out, mostIn, mostOut int64) {
	for i := from; i < to; i++ {
		in, out = in+d.in[i], out+d.out[i]
		mostIn, mostOut = max(mostIn, d.in[i]), max(mostOut, d.out[i])
	}
	return in, out, mostIn, mostOut
}

func (d *flowed) at(minute int) time.Time { return d.from.Add(time.Duration(minute) * time.Minute) }

func newChart(f *wire.Flow, zone *time.Location) *chart {
	d := flowOf(f)
	c := &chart{Over: d.name, Width: web.Percent(int64(d.spot), int64(d.all))}
	if d.known > 0 && len(f.In) > 0 {
		c.Gap = f.From
	}
	c.AllIn, c.AllOut, _, _ = d.sum(0, d.all)
	c.NowIn, c.NowOut, _, _ = d.sum(d.all-1-nowMinutes, d.all-1) // the last minute is not over
	c.NowIn, c.NowOut = (c.NowIn+nowMinutes/2)/nowMinutes, (c.NowOut+nowMinutes/2)/nowMinutes
	c.draw(&d)
	for from := (d.known + d.spot - 1) / d.spot * d.spot; from < d.all; from += d.spot {
		in, out, _, _ := d.sum(from, from+d.spot)
		n := int64(d.spot)
		c.Spots = append(c.Spots, chartSpot{web.Percent(int64(from), int64(d.all)), d.at(from), d.at(from + d.spot), (in + n/2) / n, (out + n/2) / n})
	}
	for from := d.known / d.row * d.row; from < d.all; from += d.row {
		r := chartRow{From: d.at(from), To: d.at(from + d.row), Part: from < d.known}
		r.In, r.Out, r.MostIn, r.MostOut = d.sum(from, from+d.row)
		c.Rows = append(c.Rows, r)
	}
	for i := d.all / 30; i < d.all; i++ {
		t := d.at(i).In(zone)
		if (60*t.Hour()+t.Minute()+d.marks/2)%d.marks == 0 {
			c.Marks = append(c.Marks, chartMark{web.Percent(int64(i), int64(d.all)), t.Format("15:04"), i > d.all-d.all/30})
		}
	}
	return c
}

// draw makes the lines, of points that are known as a whole.
func (c *chart) draw(d *flowed) {
	points := d.all / d.point
	first := (d.known + d.point - 1) / d.point
	in, out := make([]float64, points), make([]float64, points)
	most := 0.0
	for i := first; i < points; i++ {
		a, b, _, _ := d.sum(i*d.point, (i+1)*d.point)
		in[i], out[i] = float64(a)/float64(d.point), float64(b)/float64(d.point)
		most = max(most, in[i], out[i])
	}
	step, steps := stepOf(most)
	top := int64(steps) * step
	for i := range steps + 1 {
		c.Lines = append(c.Lines, chartLine{chartTop + i*chartPixels/steps, int64(steps-i) * step})
	}
	if first >= points-1 {
		return
	}
	c.In, c.Out = line(in, first, top), line(out, first, top)
	c.Area = fmt.Sprintf("M%d,%d L%s L%d,%dZ", first*chartWide/(points-1), chartHigh, c.In[1:], chartWide, chartHigh)
}

// stepOf is a round number, and how many of it are as much as the most: four, or fewer of one message.
func stepOf(most float64) (step int64, steps int) {
	if most <= 2 {
		return 1, int(max(1, math.Ceil(most)))
	}
	for unit := int64(1); ; unit *= 10 {
		for _, n := range [...]int64{1, 2, 5} {
			if float64(4*n*unit) >= most {
				return n * unit, 4
			}
		}
	}
}

func line(values []float64, first int, top int64) string {
	var b strings.Builder
	for i, v := range values[first:] {
		sep := " "
		if i == 0 {
			sep = "M"
		}
		fmt.Fprintf(&b, "%s%d,%d", sep, (first+i)*chartWide/(len(values)-1), chartHigh-int(v*chartHigh/float64(top)))
	}
	return b.String()
}
