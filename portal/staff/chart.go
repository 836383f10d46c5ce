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
	Period     string     // "24 hours"
	Lines      []gridLine // of the grid, from the top
	Ticks      []axisTick // times below it
	HoverAreas []hoverArea
	Rows       []chartRow
	Width      string // of a spot

	Area, In, Out string // paths in a box of 1430 by 400

	NowIn, NowOut, TotalIn, TotalOut int64
	Gap                              time.Time // nothing is known before this moment; zero: all is
}

type gridLine struct {
	Y    int
	Text int64
}

type axisTick struct {
	X, Text string
	Last    bool
}

type hoverArea struct {
	X        string
	From, To time.Time
	In, Out  int64 // a minute
}

type chartRow struct {
	From, To                 time.Time
	In, Out, PeakIn, PeakOut int64
	Partial                  bool // a part of it was not counted
}

const (
	chartWidth         = 1430
	chartHeight        = 400
	chartTop           = 20 // of the lines, in pixels, as the style sheet has it
	chartPixels        = 168
	currentRateMinutes = 5 // that "now" is the mean of
)

// chartRange is what a chart is about, all in minutes. A node that has just begun to count shows its first
// two hours: over a day they would be a dot.
type chartRange struct {
	name                                         string
	minutes, perPoint, perHover, perRow, perTick int
}

var chartRanges = []chartRange{{"2 hours", 120, 1, 5, 10, 30}, {"24 hours", 24 * 60, 10, 60, 120, 240}}

// flowSeries is the flow of a whole span; known says from which minute on.
type flowSeries struct {
	chartRange
	start      time.Time
	firstKnown int
	in, out    []int64
}

func newFlowSeries(f *wire.Flow) (s flowSeries) {
	n := min(len(f.In), len(f.Out))
	s.chartRange = chartRanges[0]
	if n > s.minutes {
		s.chartRange = chartRanges[1]
	}
	s.in, s.out = make([]int64, s.minutes), make([]int64, s.minutes)
	n = min(n, s.minutes)
	s.firstKnown = s.minutes - n
	copy(s.in[s.firstKnown:], f.In[len(f.In)-n:])
	copy(s.out[s.firstKnown:], f.Out[len(f.Out)-n:])
	s.start = f.From.Add(time.Duration(len(f.In)-s.minutes) * time.Minute)
	return s
}

func (s *flowSeries) sum(from, to int) (in, out, maxIn, maxOut int64) {
	for i := from; i < to; i++ {
		in, out = in+s.in[i], out+s.out[i]
		maxIn, maxOut = max(maxIn, s.in[i]), max(maxOut, s.out[i])
	}
	return in, out, maxIn, maxOut
}

func (s *flowSeries) timeAt(minute int) time.Time {
	return s.start.Add(time.Duration(minute) * time.Minute)
}

func newChart(f *wire.Flow, zone *time.Location) *chart {
	s := newFlowSeries(f)
	c := &chart{Period: s.name, Width: web.Percent(int64(s.perHover), int64(s.minutes))}
	if s.firstKnown > 0 && len(f.In) > 0 {
		c.Gap = f.From
	}
	c.TotalIn, c.TotalOut, _, _ = s.sum(0, s.minutes)
	c.NowIn, c.NowOut, _, _ = s.sum(s.minutes-1-currentRateMinutes, s.minutes-1) // the last minute is not over
	c.NowIn, c.NowOut = (c.NowIn+currentRateMinutes/2)/currentRateMinutes, (c.NowOut+currentRateMinutes/2)/currentRateMinutes
	c.draw(&s)
	for from := (s.firstKnown + s.perHover - 1) / s.perHover * s.perHover; from < s.minutes; from += s.perHover {
		in, out, _, _ := s.sum(from, from+s.perHover)
		n := int64(s.perHover)
		c.HoverAreas = append(c.HoverAreas, hoverArea{web.Percent(int64(from), int64(s.minutes)), s.timeAt(from), s.timeAt(from + s.perHover), (in + n/2) / n, (out + n/2) / n})
	}
	for from := s.firstKnown / s.perRow * s.perRow; from < s.minutes; from += s.perRow {
		r := chartRow{From: s.timeAt(from), To: s.timeAt(from + s.perRow), Partial: from < s.firstKnown}
		r.In, r.Out, r.PeakIn, r.PeakOut = s.sum(from, from+s.perRow)
		c.Rows = append(c.Rows, r)
	}
	for i := s.minutes / 30; i < s.minutes; i++ {
		t := s.timeAt(i).In(zone)
		if (60*t.Hour()+t.Minute()+s.perTick/2)%s.perTick == 0 {
			c.Ticks = append(c.Ticks, axisTick{web.Percent(int64(i), int64(s.minutes)), t.Format("15:04"), i > s.minutes-s.minutes/30})
		}
	}
	return c
}

// draw makes the lines, of points that are known as a whole.
func (c *chart) draw(s *flowSeries) {
	points := s.minutes / s.perPoint
	first := (s.firstKnown + s.perPoint - 1) / s.perPoint
	in, out := make([]float64, points), make([]float64, points)
	peak := 0.0
	for i := first; i < points; i++ {
		a, b, _, _ := s.sum(i*s.perPoint, (i+1)*s.perPoint)
		in[i], out[i] = float64(a)/float64(s.perPoint), float64(b)/float64(s.perPoint)
		peak = max(peak, in[i], out[i])
	}
	step, steps := gridStep(peak)
	top := int64(steps) * step
	for i := range steps + 1 {
		c.Lines = append(c.Lines, gridLine{chartTop + i*chartPixels/steps, int64(steps-i) * step})
	}
	if first >= points-1 {
		return
	}
	c.In, c.Out = svgPath(in, first, top), svgPath(out, first, top)
	c.Area = fmt.Sprintf("M%d,%d L%s L%d,%dZ", first*chartWidth/(points-1), chartHeight, c.In[1:], chartWidth, chartHeight)
}

// gridStep is a round number, and how many of it are as much as the most: four, or fewer of one message.
func gridStep(peak float64) (step int64, steps int) {
	if peak <= 2 {
		return 1, int(max(1, math.Ceil(peak)))
	}
	for unit := int64(1); ; unit *= 10 {
		for _, n := range [...]int64{1, 2, 5} {
			if float64(4*n*unit) >= peak {
				return n * unit, 4
			}
		}
	}
}

func svgPath(values []float64, first int, top int64) string {
	var b strings.Builder
	for i, value := range values[first:] {
		sep := " "
		if i == 0 {
			sep = "M"
		}
		fmt.Fprintf(&b, "%s%d,%d", sep, (first+i)*chartWidth/(len(values)-1), chartHeight-int(value*chartHeight/float64(top)))
	}
	return b.String()
}
