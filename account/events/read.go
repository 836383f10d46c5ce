package events

import (
	"sort"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits of a Page.
const (
	MaxPageEvents = 1000 // events scanned, including filtered ones
	maxPageBytes  = 1 << 20
)

// Page is a batch of events read from a feed.
type Page struct {
	Events []Event
	Next   Position // position of the last event scanned
	More   bool
	Oldest mail.Time // time of the first event scanned; 0 if there was none
}

// HasReached reports whether f is recent enough to interpret p. If it is not, p may refer to an event that this
// node has not applied yet.
func (f *Feed) HasReached(p Position) bool { return p.Number <= f.Last.Number || p.At < f.Last.At }

// Read returns up to limit events after a position that match filter. If events are missing at that position, the
// page starts with a Gap. f must be at least as recent as the position; see Feed.HasReached.
func (r Reader) Read(f *Feed, after Position, filter KindFilter, limit int) (p Page, err error) {
	if p.Next, p.Events, err = r.seek(f, after); err != nil {
		return p, err
	}
	scanned, size := 0, 0
	for k, value := range r.R.Scan(key(eventPrefix, f.Login, p.Next.Number+1), key(eventPrefix, f.Login, f.Last.Number+1), &err) {
		// A missing record was dropped after f was read. The next page reports the gap.
		if len(p.Events) >= limit || scanned == MaxPageEvents || size >= maxPageBytes || keyNumber(k) != p.Next.Number+1 {
			break
		}
		e := decodeEvent(value, keyNumber(k))
		if scanned++; scanned == 1 {
			p.Oldest = e.At
		}
		if p.Next = e.Position; filter.Matches(e.Kind) {
			p.Events, size = append(p.Events, e), size+len(value)
		}
	}
	if err == nil && scanned == 0 && len(p.Events) < limit && p.Next.Number < f.Last.Number {
		err = r.skipLost(f, &p)
	}
	p.More = p.Next.Number < f.Last.Number
	return p, err
}

// skipLost adds a Gap for the missing events after p.Next, if they did not expire but were lost to disk damage.
func (r Reader) skipLost(f *Feed, p *Page) (err error) {
	last := f.Last.Number
	for k := range r.R.Scan(key(eventPrefix, f.Login, p.Next.Number+1), key(eventPrefix, f.Login, last+1), &err) {
		last = keyNumber(k) - 1
		break
	}
	if err != nil {
		return err
	}
	current, found, err := r.loadFeed(f.Login)
	if err != nil || !found || current.Dropped.Number > p.Next.Number || last == p.Next.Number {
		return err
	}
	lost := Event{Position: Position{Number: last, At: p.Next.At, Gap: true}, Kind: Gap, State: GapDropped, Count: int64(last - p.Next.Number)}
	p.Next, p.Events = lost.Position, append(p.Events, lost)
	return nil
}

// decodeEvent decodes an event record. It turns a corrupt record into a Gap, so that later events stay readable.
// It hides quoted content, because read-only tokens, partners and webhooks get the events.
func decodeEvent(value []byte, number uint64) (e Event) {
	if kv.Decode(value, &e) != nil {
		e = Event{Kind: Gap, State: GapDropped, Count: 1}
	}
	e.Position = Position{Number: number, At: e.At}
	e.Reason = mail.HideContent(e.Reason)
	e.Reply = mail.HideContent(e.Reply)
	return e
}

// eventByNumber returns the event with the given number, or mail.NotFound if it is not retained.
func (r Reader) eventByNumber(f *Feed, number uint64) (Event, error) {
	value, err := r.R.Get(key(eventPrefix, f.Login, number))
	if err == nil && (value == nil || number <= f.Dropped.Number) {
		err = errExpired(f.Login)
	}
	if err != nil {
		return Event{}, err
	}
	return decodeEvent(value, number), nil
}

func errExpired(login mail.Login) error {
	return mail.Failf(mail.NotFound, "that event of account %s has expired", login)
}

// Event returns the event at p, or mail.NotFound if it is not retained.
func (r Reader) Event(f *Feed, p Position) (Event, error) {
	e, err := r.eventByNumber(f, p.Number)
	if err == nil && e.Position != p {
		err = errExpired(f.Login)
	}
	return e, err
}

// seek returns the position from which a client at p continues. If p is not in the feed, it also returns a Gap
// event with the reason.
func (r Reader) seek(f *Feed, p Position) (from Position, gap []Event, err error) {
	gapAt := func(from Position, reason string, count uint64) (Position, []Event, error) {
		from.Gap = true
		return from, []Event{{Position: from, Kind: Gap, State: reason, Count: int64(count)}}, nil
	}
	switch {
	case p.Number == f.Dropped.Number && p.At == f.Dropped.At, p.Number == f.Last.Number && p.At == f.Last.At:
		return p, nil, nil
	case p.Number < f.Dropped.Number && p.At <= f.Dropped.At:
		return gapAt(f.Dropped, GapDropped, f.Dropped.Number-p.Number)
	case p.Number > f.Dropped.Number && p.Number <= f.Last.Number:
		e, err := r.eventByNumber(f, p.Number)
		if mail.KindOf(err) == mail.NotFound { // dropped after f was read; the next Read reports the gap
			return p, nil, nil
		}
		if err != nil || e.At == p.At || e.At == 0 {
			return p, nil, err
		}
	}
	// The client has read events that a restore has undone. Continue after the last event that is not later than
	// p.At, since the client has seen all of those.
	from = f.Dropped
	sort.Search(int(f.Len()), func(i int) bool {
		e, aerr := r.eventByNumber(f, f.Dropped.Number+1+uint64(i))
		if aerr != nil && mail.KindOf(aerr) != mail.NotFound {
			err = aerr
		}
		later := aerr != nil || e.At == 0 || e.At > p.At // if in doubt, deliver the event again
		if !later {
			from = e.Position
		}
		return later
	})
	if err != nil {
		return p, nil, err
	}
	return gapAt(from, GapRestored, 0)
}

// TailPosition returns the position before the latest n events, or before all retained events if n is 0.
func (r Reader) TailPosition(f *Feed, n int) (Position, error) {
	if n <= 0 || uint64(n) >= f.Len() {
		return f.Dropped, nil
	}
	e, err := r.eventByNumber(f, f.Last.Number-uint64(n))
	return e.Position, err
}
