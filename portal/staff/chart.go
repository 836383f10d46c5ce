package staff

import (
	"fmt"
	"math"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// chart is the template data of the SVG traffic chart: one line each for received and sent mail, and a table of
// figures below. Periods without data have no line.
type chart struct {
	Period     string     // for example "24 hours"
	Lines      []gridLine // top to bottom
	Ticks      []axisTick // labels of the time axis
	HoverAreas []hoverArea
	Rows       []chartRow
	Width      string // width of a hover area, as a percentage

	Area, In, Out string // SVG paths in a box of chartWidth by chartHeight

	NowIn, NowOut, TotalIn, TotalOut int64
	Gap                              time.Time // start of the available data; zero if it covers the whole period
}

// gridLine is a horizontal line of the chart, with its value in messages per minute.
type gridLine struct {
	Y    int
	Text int64
}

// axisTick is a label on the chart's time axis.
type axisTick struct {
	X, Text string
	Last    bool
}

// hoverArea is a vertical strip of the chart that shows its rates under the pointer.
type hoverArea struct {
	X        string
	From, To time.Time
	In, Out  int64 // messages per minute
}

// chartRow is a row of the table below the chart.
type chartRow struct {
	From, To                 time.Time
	In, Out, PeakIn, PeakOut int64
	Partial                  bool // data is missing for part of the interval
}

const (
	chartWidth         = 1430
	chartHeight        = 400
	chartTop           = 20 // top of the plot area in pixels; must match the style sheet
	chartPixels        = 168
	currentRateMinutes = 5 // the current rate is the mean over this many minutes
)

// chartRange is the period and resolution of a chart, all in minutes. A node with little data uses the two-hour
// range, because that data would be barely visible on a 24-hour axis.
type chartRange struct {
	name                                         string
	minutes, perPoint, perHover, perRow, perTick int
}

var chartRanges = []chartRange{{"2 hours", 120, 1, 5, 10, 30}, {"24 hours", 24 * 60, 10, 60, 120, 240}}

// flowSeries holds the message counts for each minute of a chartRange. Minutes before firstKnown have no data.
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
	c.NowIn, c.NowOut, _, _ = s.sum(s.minutes-1-currentRateMinutes, s.minutes-1) // skip the incomplete last minute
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

// draw computes the grid and the SVG paths. It omits points whose data is incomplete.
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

// gridStep returns a round grid interval and the number of intervals that cover peak. There are four, or one per
// message if peak is at most 2.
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
