package resolver

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/reportmail"
	"bsmtpd/mail/tlspolicy"
)

// Timing (RFC 8460 section 4.1) and limits of TLS reports.
const (
	reportJitter     = 4 * time.Hour  // maximum random delay after the end of the day
	reportRetryDelay = time.Hour      // after a failure to send
	maxReportAge     = 24 * time.Hour // unsent reports are dropped this long after the end of the day
	maxStatsBytes    = 256 << 20      // maximum size of statsFile
)

// reportQueue collects TLS statistics and schedules one report per domain and day. Each node reports its own
// sessions; see doc/design/delivery.md.
type reportQueue struct {
	mu      sync.Mutex           // guards the fields below
	Today   tlspolicy.DailyStats `json:"today"`
	Pending []*pendingDay        `json:"past"` // oldest first
	dirty   bool                 // changed since the last save

	rng *rand.Rand
}

// pendingDay is a completed day whose reports are still being sent.
type pendingDay struct {
	Stats tlspolicy.DailyStats `json:"tally"`
	Due   map[string]time.Time `json:"due"` // send time for each domain whose report is unsent
}

func (q *reportQueue) add(s *tlspolicy.SessionResult, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.rollOver(now)
	q.Today.Add(s)
	q.dirty = true
}

// rollOver starts a new day if the date has changed, and schedules the previous day's reports at random times. q.mu
// must be held.
func (q *reportQueue) rollOver(now time.Time) {
	day := now.UTC().Format(time.DateOnly)
	if q.Today.Day == day {
		return
	}
	if len(q.Today.Policies) > 0 {
		p := &pendingDay{Stats: q.Today, Due: map[string]time.Time{}}
		for _, d := range q.Today.Domains() {
			p.Due[d] = endOfDay(q.Today.Day).Add(time.Duration(q.rng.Int64N(int64(reportJitter))))
		}
		q.Pending = append(q.Pending, p)
	}
	q.Today, q.dirty = tlspolicy.DailyStats{Day: day}, true
}

// newID returns a random number that makes a report ID unique.
func (q *reportQueue) newID() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.rng.Uint64()
}

// endOfDay returns midnight UTC at the end of day.
func endOfDay(day string) time.Time {
	t, _ := time.Parse(time.DateOnly, day)
	return t.Add(24 * time.Hour)
}

// takeDue removes and returns the domains whose reports are due, grouped by day.
func (q *reportQueue) takeDue(now time.Time) map[*pendingDay][]string {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.rollOver(now)
	out := map[*pendingDay][]string{}
	var keep []*pendingDay
	for _, p := range q.Pending {
		for d, at := range p.Due {
			if !now.Before(at) {
				out[p] = append(out[p], d)
				delete(p.Due, d)
				q.dirty = true
			}
		}
		if len(p.Due)+len(out[p]) > 0 && now.Before(endOfDay(p.Stats.Day).Add(maxReportAge)) {
			keep = append(keep, p)
		}
	}
	q.Pending = keep
	return out
}

// reschedule schedules a retry for a report that could not be sent.
func (q *reportQueue) reschedule(p *pendingDay, domain string, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	p.Due[domain], q.dirty = now.Add(reportRetryDelay), true
}

// sendDueReports sends the reports that are due.
func (r *Resolver) sendDueReports(ctx context.Context, now time.Time) {
	from := r.config.Load().Contact
	for p, domains := range r.reports.takeDue(now) {
		for _, d := range domains {
			if from == "" || ctx.Err() != nil {
				continue // reporting is disabled, or the node is shutting down
			}
			if err := r.sendReport(ctx, from, p.Stats, d); err != nil {
				r.deps.Log.Warn("cannot send TLS report; will retry", "domain", d, "day", p.Stats.Day, "error", err)
				r.reports.reschedule(p, d, now)
			}
		}
	}
}

// sendReport sends one day's report to a domain, if it publishes a TLS-RPT record.
func (r *Resolver) sendReport(ctx context.Context, from mail.Address, stats tlspolicy.DailyStats, domain string) error {
	records, err := r.deps.Host.DNS.TXT(ctx, "_smtp._tls."+domain)
	if err != nil && !host.IsNotFound(err) {
		return err
	}
	uris := tlspolicy.ReportURIs(records)
	if len(uris) == 0 {
		return nil
	}
	id := fmt.Sprintf("%s.%016x@%s", stats.Day, r.reports.newID(), from.Domain())
	data, err := stats.Report(domain, tlspolicy.Report{Organization: string(from.Domain()), Contact: string(from), ID: id})
	if err != nil {
		return err
	}
	m := newReportMail(from, domain, stats.Day, id, data)
	sent := 0
	for _, uri := range uris { // one failing URI must neither block the others nor cause duplicates for them
		if err = r.deliverReport(ctx, m, uri); err == nil {
			sent++
		}
	}
	r.metrics.countReport(sent > 0)
	if sent > 0 {
		return nil
	}
	return err
}

func (r *Resolver) deliverReport(ctx context.Context, m *reportmail.Message, uri string) error {
	if !strings.HasPrefix(uri, "mailto:") {
		return r.https.postReport(ctx, uri, m.Gzipped)
	}
	to, err := reportmail.ParseMailto(uri)
	if err != nil {
		return err
	}
	return r.deps.Send(ctx, m.From, to, m.Render(to, time.Now()))
}

// saveStats writes the report queue to disk, so that loadStats can restore it after a restart.
func (r *Resolver) saveStats() {
	q := &r.reports
	q.mu.Lock()
	data, err := []byte(nil), error(nil)
	if q.dirty {
		data, err = json.Marshal(q)
	}
	q.dirty = false
	q.mu.Unlock()
	fs, dir := r.deps.Host.FS, r.deps.Dir
	if data == nil || dir == "" || r.config.Load().Contact == "" {
		return
	}
	if err == nil {
		err = fs.MkdirAll(dir, 0o700)
	}
	if err == nil {
		err = host.WriteFile(fs, fs.PathJoin(dir, statsFile), data)
	}
	if err != nil {
		r.deps.Log.Warn("cannot save TLS report data; it will be lost on restart", "error", err)
	}
}

const statsFile = "seen.json"

func (r *Resolver) loadStats() {
	if r.deps.Dir == "" {
		return
	}
	fs := r.deps.Host.FS
	data, err := host.ReadFile(fs, fs.PathJoin(r.deps.Dir, statsFile), maxStatsBytes)
	if err != nil {
		return // no saved statistics
	}
	if err := json.Unmarshal(data, &r.reports); err != nil {
		r.deps.Log.Warn("cannot load TLS report data; starting with empty counters", "error", err)
		r.reports.Today, r.reports.Pending = tlspolicy.DailyStats{}, nil
	}
}
