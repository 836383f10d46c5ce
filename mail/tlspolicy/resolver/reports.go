package resolver

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"sync"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/tlspolicy"
)

// Times of reports (RFC 8460 section 4.1).
const (
	reportSpread = 4 * time.Hour  // after the end of a day, they leave somewhere in here
	reportAgain  = time.Hour      // after one could not be sent
	reportLife   = 24 * time.Hour // after the end of a day, what has not been sent is forgotten
	maxTallies   = 256 << 20      // bytes of the file
)

// reports counts, and tells each domain once a day. Every node tells what it has seen itself: see
// doc/design/delivery.md.
type reports struct {
	mu    sync.Mutex      // guards what follows
	Today tlspolicy.Tally `json:"today"`
	Past  []*past         `json:"past"` // the oldest first
	dirty bool            // the file does not know it all

	chance *rand.Rand
}

// past is a day that is over.
type past struct {
	Tally tlspolicy.Tally      `json:"tally"`
	Due   map[string]time.Time `json:"due"` // by domain that has not been told yet
}

func (r *reports) add(s *tlspolicy.Seen, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.turn(now)
	r.Today.Add(s)
	r.dirty = true
}

// turn ends a day when its time has come, and draws the moments of its reports. r.mu is locked.
func (r *reports) turn(now time.Time) {
	day := now.UTC().Format(time.DateOnly)
	if r.Today.Day == day {
		return
	}
	if len(r.Today.Rows) > 0 {
		p := &past{Tally: r.Today, Due: map[string]time.Time{}}
		for _, d := range r.Today.Domains() {
			p.Due[d] = end(r.Today.Day).Add(time.Duration(r.chance.Int64N(int64(reportSpread))))
		}
		r.Past = append(r.Past, p)
	}
	r.Today, r.dirty = tlspolicy.Tally{Day: day}, true
}

// number makes a report another than all others.
func (r *reports) number() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.chance.Uint64()
}

// end is when a day is over.
func end(day string) time.Time {
	t, _ := time.Parse(time.DateOnly, day)
	return t.Add(24 * time.Hour)
}

// due takes out what is to be sent now.
func (r *reports) due(now time.Time) map[*past][]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.turn(now)
	out := map[*past][]string{}
	var keep []*past
	for _, p := range r.Past {
		for d, at := range p.Due {
			if !now.Before(at) {
				out[p] = append(out[p], d)
				delete(p.Due, d)
				r.dirty = true
			}
		}
		if len(p.Due)+len(out[p]) > 0 && now.Before(end(p.Tally.Day).Add(reportLife)) {
			keep = append(keep, p)
		}
	}
	r.Past = keep
	return out
}

// later puts a report off that could not be sent.
func (r *reports) later(p *past, domain string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p.Due[domain], r.dirty = now.Add(reportAgain), true
}

// tell sends the reports that are due.
func (b *Book) tell(ctx context.Context, now time.Time) {
	from := b.set.Load().Contact
	for p, domains := range b.reports.due(now) {
		for _, d := range domains {
			if from == "" || ctx.Err() != nil {
				continue // nobody wants to send any; or they go again after the start, if at all
			}
			if err := b.report(ctx, from, p.Tally, d); err != nil {
				b.deps.Log.Warn("cannot send TLS report; will retry", "domain", d, "day", p.Tally.Day, "error", err)
				b.reports.later(p, d, now)
			}
		}
	}
}

// report sends the one of a day and a domain, if that wants any.
func (b *Book) report(ctx context.Context, from mail.Address, t tlspolicy.Tally, domain string) error {
	records, err := b.deps.Host.DNS.TXT(ctx, "_smtp._tls."+domain)
	if err != nil && !host.IsNotFound(err) {
		return err
	}
	places := tlspolicy.ReportTo(records)
	if len(places) == 0 {
		return nil
	}
	l := letter{from: from, domain: domain, day: t.Day, id: fmt.Sprintf("%s.%016x@%s", t.Day, b.reports.number(), from.Domain())}
	text, err := t.Report(domain, tlspolicy.Report{Organization: string(from.Domain()), Contact: string(from), ID: l.id})
	if err != nil {
		return err
	}
	if l.packed, err = pack(text); err != nil {
		return err
	}
	sent := 0
	for _, place := range places { // one that does not answer must not keep it from the others, nor give them two
		if err = b.deliver(ctx, &l, place); err == nil {
			sent++
		}
	}
	b.metrics.reported(sent > 0)
	if sent > 0 {
		return nil
	}
	return err
}

func (b *Book) deliver(ctx context.Context, l *letter, place string) error {
	rest, mailed := strings.CutPrefix(place, "mailto:")
	if !mailed {
		return b.web.post(ctx, place, l.packed)
	}
	rest, _, _ = strings.Cut(rest, "?")
	text, err := url.PathUnescape(rest)
	if err != nil {
		return err
	}
	to, err := mail.ParseAddress(text)
	if err != nil {
		return err
	}
	return b.deps.Send(ctx, l.from, to, l.text(to, time.Now()))
}

// save writes down what was counted, and read takes it back: a day has more than one process.
func (b *Book) save() {
	r := &b.reports
	r.mu.Lock()
	text, err := []byte(nil), error(nil)
	if r.dirty {
		text, err = json.Marshal(r)
	}
	r.dirty = false
	r.mu.Unlock()
	fs, dir := b.deps.Host.FS, b.deps.Dir
	if text == nil || dir == "" || b.set.Load().Contact == "" {
		return
	}
	if err == nil {
		err = fs.MkdirAll(dir, 0o700)
	}
	if err == nil {
		err = host.WriteFile(fs, fs.PathJoin(dir, seenFile), text)
	}
	if err != nil {
		b.deps.Log.Warn("cannot save TLS report data; it will be lost on restart", "error", err)
	}
}

const seenFile = "seen.json"

func (b *Book) readSeen() {
	if b.deps.Dir == "" {
		return
	}
	fs := b.deps.Host.FS
	text, err := host.ReadFile(fs, fs.PathJoin(b.deps.Dir, seenFile), maxTallies)
	if err != nil {
		return // there is none
	}
	if err := json.Unmarshal(text, &b.reports); err != nil {
		b.deps.Log.Warn("cannot load TLS report data; starting with empty counters", "error", err)
		b.reports.Today, b.reports.Past = tlspolicy.Tally{}, nil
	}
}
