package staff

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// chart is the template data of the SVG traffic chart: one line each for received and sent mail, and a table of
// figures below. Periods without data have no line.
type chart struct {
	Period     string // for example "24 hours"
	Periods    []web.PeriodLink
	Unit       string     // of all rates: "minute" or "hour"
	Lines      []gridLine // top to bottom
	Ticks      []axisTick // labels of the time axis
	HoverAreas []hoverArea
	Rows       []chartRow
	Width      string // width of a hover area, as a percentage

	Area, In, Out string // SVG paths in a box of chartWidth by chartHeight

	TotalIn, TotalOut, Rejected int64
	Gap                         time.Time // start of the available data; zero if it covers the whole period
	GapWidth                    string    // of the time before Gap
}

// gridLine is a horizontal line of the chart, with its value in messages per chart.Unit.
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
	In, Out  int64 // messages per chart.Unit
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

var trafficPeriods = web.ChartPeriods{Param: "hours", Anchor: "flow", Choices: slices.Sorted(maps.Keys(chartRanges))}

// chartRange is the resolution of a chart. The numbers count steps.
type chartRange struct {
	step                                time.Duration // as in wire.FlowSeries
	unit                                string
	perPoint, perHover, perRow, perTick int
}

// chartRanges holds the resolution for each period in hours.
var chartRanges = map[int]chartRange{
	2:       {time.Minute, "minute", 1, 5, 10, 30},
	24:      {time.Minute, "minute", 10, 60, 120, 240},
	7 * 24:  {time.Hour, "hour", 1, 6, 24, 2 * 24},
	30 * 24: {time.Hour, "hour", 4, 24, 24, 7 * 24},
}

// loadChart returns the chart of the period in the URL. The default is two hours if the node has no older data, which
// would be barely visible on a 24-hour axis.
func loadChart(req *web.Request, day *wire.Flow) (*chart, error) {
	hours := 24
	if len(day.In) <= 2*60 {
		hours = 2
	}
	hours = trafficPeriods.Selected(req, hours)
	f, err := req.API.Traffic(req.Ctx, hours)
	if err != nil {
		return nil, err
	}
	until := time.Now()
	if stale := req.AsOf; stale != nil { // the other nodes may have handled mail since
		if until = until.Add(-stale.Age); stale.Age < 0 {
			until = stale.Time
		}
	}
	c := newChart(&f, hours, until, req.Site.Zone)
	c.Period, c.Periods = trafficPeriods.Label(req, hours), trafficPeriods.Links(req, hours)
	return c, nil
}

// currentRate returns the mean of the last complete minutes.
func currentRate(minutes []int64) int64 {
	if len(minutes) < 2 {
		return 0
	}
	minutes = minutes[max(0, len(minutes)-1-currentRateMinutes) : len(minutes)-1]
	sum, n := int64(0), int64(len(minutes))
	for _, count := range minutes {
		sum += count
	}
	return (sum + n/2) / n
}

// flowSeries holds the message counts for each step of a period.
type flowSeries struct {
	chartRange
	start       time.Time
	from, until time.Time // the time for which there is data
	in, out     []int64
}

func newFlowSeries(f *wire.FlowSeries, hours int, until time.Time) *flowSeries {
	s := &flowSeries{chartRange: chartRanges[hours], from: f.From, until: until}
	steps := int(time.Duration(hours) * time.Hour / s.step)
	s.in, s.out = make([]int64, steps), make([]int64, steps)
	n := min(len(f.In), len(f.Out), steps)
	copy(s.in[steps-n:], f.In[len(f.In)-n:])
	copy(s.out[steps-n:], f.Out[len(f.Out)-n:])
	s.start = f.From.Truncate(s.step).Add(time.Duration(len(f.In)-steps) * s.step)
	return s
}

func (s *flowSeries) sum(from, to int) (in, out, maxIn, maxOut int64) {
	for i := from; i < to; i++ {
		in, out = in+s.in[i], out+s.out[i]
		maxIn, maxOut = max(maxIn, s.in[i]), max(maxOut, s.out[i])
	}
	return in, out, maxIn, maxOut
}

// isComplete reports whether there is data for the whole of a range of steps.
func (s *flowSeries) isComplete(from, to int) bool {
	return !s.timeAt(from).Before(s.from) && !s.timeAt(to).After(s.until)
}

// mean returns the mean of the complete steps in a range, and whether there are any. An incomplete step, such as the
// current hour, would look like a drop in traffic.
func (s *flowSeries) mean(from, to int) (in, out float64, ok bool) {
	n := 0.0
	for i := from; i < to; i++ {
		if s.isComplete(i, i+1) {
			in, out, n = in+float64(s.in[i]), out+float64(s.out[i]), n+1
		}
	}
	return in / max(n, 1), out / max(n, 1), n > 0
}

func (s *flowSeries) timeAt(step int) time.Time { return s.start.Add(time.Duration(step) * s.step) }

func (s *flowSeries) percent(steps int) string { return web.Percent(int64(steps), int64(len(s.in))) }

// ticks labels round times of day, or midnights if the steps are hours.
func (s *flowSeries) ticks(zone *time.Location) (ticks []axisTick) {
	margin := len(s.in) / 30
	for i := margin; i < len(s.in); i++ {
		t := s.timeAt(i).In(zone)
		layout, due := "15:04", (60*t.Hour()+t.Minute()+s.perTick/2)%s.perTick == 0
		if s.step == time.Hour {
			_, offset := t.Zone()
			layout, due = "2 Jan", (t.Unix()+int64(offset))/3600%int64(s.perTick) == 0
		}
		if due {
			ticks = append(ticks, axisTick{s.percent(i), t.Format(layout), i > len(s.in)-margin})
		}
	}
	return ticks
}

// newChart returns the chart of a period in chartRanges. The counts are known up to until.
func newChart(f *wire.FlowSeries, hours int, until time.Time, zone *time.Location) *chart {
	s := newFlowSeries(f, hours, until)
	c := &chart{Unit: s.unit, Width: s.percent(s.perHover), Ticks: s.ticks(zone), Rejected: f.Rejected}
	if s.from.After(s.start) {
		c.Gap, c.GapWidth = s.from, s.percent(int(s.from.Sub(s.start)/s.step))
	}
	c.TotalIn, c.TotalOut, _, _ = s.sum(0, len(s.in))
	c.draw(s)
	for from := 0; from < len(s.in); from += s.perHover {
		if in, out, ok := s.mean(from, from+s.perHover); ok {
			c.HoverAreas = append(c.HoverAreas, hoverArea{s.percent(from), s.timeAt(from), s.timeAt(from + s.perHover), int64(math.Round(in)), int64(math.Round(out))})
		}
	}
	for from := 0; from < len(s.in); from += s.perRow {
		r := chartRow{From: s.timeAt(from), To: s.timeAt(from + s.perRow), Partial: !s.isComplete(from, from+s.perRow)}
		if r.To.After(s.from) && r.From.Before(s.until) {
			r.In, r.Out, r.PeakIn, r.PeakOut = s.sum(from, from+s.perRow)
			c.Rows = append(c.Rows, r)
		}
	}
	return c
}

// draw computes the grid and the SVG paths. It omits points without data.
func (c *chart) draw(s *flowSeries) {
	points, peak := len(s.in)/s.perPoint, 0.0
	var xs []int
	var in, out []float64
	for i := range points {
		if a, b, ok := s.mean(i*s.perPoint, (i+1)*s.perPoint); ok {
			xs, in, out = append(xs, i*chartWidth/(points-1)), append(in, a), append(out, b)
			peak = max(peak, a, b)
		}
	}
	step, steps := gridStep(peak)
	top := int64(steps) * step
	for i := range steps + 1 {
		c.Lines = append(c.Lines, gridLine{chartTop + i*chartPixels/steps, int64(steps-i) * step})
	}
	if len(xs) < 2 {
		return
	}
	c.In, c.Out = svgPath(xs, in, top), svgPath(xs, out, top)
	c.Area = fmt.Sprintf("M%d,%d L%s L%d,%dZ", xs[0], chartHeight, c.In[1:], xs[len(xs)-1], chartHeight)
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

func svgPath(xs []int, values []float64, top int64) string {
	var b strings.Builder
	for i, value := range values {
		sep := " "
		if i == 0 {
			sep = "M"
		}
		fmt.Fprintf(&b, "%s%d,%d", sep, xs[i], chartHeight-int(value*chartHeight/float64(top)))
	}
	return b.String()
}
