package web

import (
	"slices"
	"strconv"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const (
	filterStatsDays   = 14   // the default period
	alwaysOfferedDays = 30   // the default of history.retention
	maxFilterLabels   = 4    // labels of the time axis
	filterBarShare    = 0.72 // part of a day's width that its column fills
)

// filterSeries names the verdicts in the chart, from the bottom of a column to its top. Each is a CSS class and the
// end of a catalog key. Deferrals are left out, because that mail is counted when the sender retries.
var filterSeries = []string{"clean", "tagged", "quarantined", "rejected"}

// FilterPeriods are the periods of a FilterChart.
var FilterPeriods = ChartPeriods{Param: "days", Anchor: "verdicts", Choices: []int{7, filterStatsDays, alwaysOfferedDays, 90, 365}}

// FilterChart is the data of the template "filter-stats": a stacked column for each day.
type FilterChart struct {
	Totals []FilterCount
	Days   []FilterColumn // oldest first
	Rows   []FilterColumn // for the data table: newest first, back to the first day with mail
	Peak   int64          // the top of the vertical axis; 0 if there was no mail
	Width  string         // of a column

	Periods  []PeriodLink
	Since    string // the first day with data; empty if the data covers the whole period
	GapWidth string // of the days before Since
}

// FilterColumn is one day of a FilterChart. Positions are percentages of the chart's size.
type FilterColumn struct {
	Date      string // as in wire.FilterDay
	Label     string // for the time axis; empty on most days
	X, Center string
	Counts    []FilterCount
}

// FilterCount is the number of messages with one verdict, and its segment of a column.
type FilterCount struct {
	Name      string // see filterSeries
	N         int64
	Y, Height string
}

// FilterChart returns the filter statistics of an account, or of all mail if login is empty. It returns nil if they
// cannot be read, because the rest of an overview page is more important.
func (req *Request) FilterChart(login mail.Login) *FilterChart {
	days := FilterPeriods.Selected(req, filterStatsDays)
	stats, err := req.API.FilterStats(req.Ctx, login, days)
	if err != nil {
		req.Site.Log.Warn("cannot read the filter statistics", "error", err)
		return nil
	}
	c := newFilterChart(&stats, req.Lang)
	c.Periods = FilterPeriods.Links(req, days)
	// Offer a longer period only if it would show more. The history keeps part of one day beyond its retention period.
	since, _ := time.Parse(time.DateOnly, stats.Since)
	needed := max(days, alwaysOfferedDays, int(time.Since(since).Hours()/24)-1)
	if last := slices.IndexFunc(FilterPeriods.Choices, func(n int) bool { return n >= needed }); last >= 0 {
		c.Periods = c.Periods[:last+1]
	}
	return c
}

func newFilterChart(stats *wire.FilterStats, lang string) *FilterChart {
	dayWidth := 100 / float64(len(stats.Days))
	c := &FilterChart{Width: formatPercent(dayWidth * filterBarShare)}
	c.Totals, _ = seriesCounts(stats.Total)
	for _, d := range stats.Days {
		_, sum := seriesCounts(d.VerdictCounts)
		c.Peak = max(c.Peak, sum)
	}
	labelStep := (len(stats.Days) + maxFilterLabels - 1) / maxFilterLabels
	for i, d := range stats.Days {
		if d.Date < stats.Since {
			c.Since, c.GapWidth = stats.Since, formatPercent(float64(i+1)*dayWidth)
		}
		center := (float64(i) + 0.5) * dayWidth
		counts, sum := seriesCounts(d.VerdictCounts)
		column := FilterColumn{Date: d.Date, X: formatPercent(center - dayWidth*filterBarShare/2), Center: formatPercent(center), Counts: counts}
		if t, err := time.Parse(time.DateOnly, d.Date); err == nil && (len(stats.Days)-1-i)%labelStep == 0 {
			column.Label = strconv.Itoa(t.Day()) + " " + Months[lang][t.Month()-1]
		}
		top := 100.0
		for j := range counts {
			height := 100 * float64(counts[j].N) / float64(max(c.Peak, 1))
			top -= height
			counts[j].Y, counts[j].Height = formatPercent(max(top, 0)), formatPercent(height)
		}
		if c.Days = append(c.Days, column); sum > 0 || len(c.Rows) > 0 {
			c.Rows = append(c.Rows, column)
		}
	}
	slices.Reverse(c.Rows)
	return c
}

// seriesCounts returns the counts of filterSeries and their sum.
func seriesCounts(v wire.VerdictCounts) (counts []FilterCount, sum int64) {
	for i, n := range []int64{v.Clean, v.Tagged, v.Quarantined, v.Rejected} {
		counts, sum = append(counts, FilterCount{Name: filterSeries[i], N: n}), sum+n
	}
	return counts, sum
}

func formatPercent(x float64) string { return strconv.FormatFloat(x, 'f', 2, 64) + "%" }
