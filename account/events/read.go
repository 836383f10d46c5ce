package events

import (
	"fmt"
	"sort"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Bounds of a Page.
const (
	MaxPage      = 1000 // events that are looked at
	maxPageBytes = 1 << 20
)

// Page is a stretch of a feed.
type Page struct {
	Events []Event
	Next   Place // behind all that were looked at
	More   bool
	Oldest mail.Time // of those that were looked at; 0: there were none
}

// Knows reports whether a place can be judged by f where f may be old: else it may be one that f has not come to yet.
func (f *Feed) Knows(p Place) bool { return p.Number <= f.Last.Number || p.At < f.Last.At }

// Read gives at most so many of the events behind a place. If some are missing there, a Gap stands first.
// f is to be as new as the place is: see Knows.
func (r Reader) Read(f *Feed, after Place, wanted Choice, most int) (p Page, err error) {
	if p.Next, p.Events, err = r.find(f, after); err != nil {
		return p, err
	}
	looked, size := 0, 0
	for k, row := range r.R.Scan(key(eventRows, f.Login, p.Next.Number+1), key(eventRows, f.Login, f.Last.Number+1), &err) {
		// A row that is missing was dropped since f was read. The next page tells of it.
		if len(p.Events) >= most || looked == MaxPage || size >= maxPageBytes || numberIn(k) != p.Next.Number+1 {
			break
		}
		e := decode(row, numberIn(k))
		if looked++; looked == 1 {
			p.Oldest = e.At
		}
		if p.Next = e.Place; wanted.Has(e.Kind) {
			p.Events, size = append(p.Events, e), size+len(row)
		}
	}
	if err == nil && looked == 0 && len(p.Events) < most && p.Next.Number < f.Last.Number {
		err = r.skipLost(f, &p)
	}
	p.More = p.Next.Number < f.Last.Number
	return p, err
}

// skipLost adds a Gap for the missing events behind p.Next, if they did not expire but were lost to disk damage.
func (r Reader) skipLost(f *Feed, p *Page) (err error) {
	last := f.Last.Number
	for k := range r.R.Scan(key(eventRows, f.Login, p.Next.Number+1), key(eventRows, f.Login, last+1), &err) {
		last = numberIn(k) - 1
		break
	}
	if err != nil {
		return err
	}
	current, there, err := r.stored(f.Login)
	if err != nil || !there || current.Dropped.Number > p.Next.Number || last == p.Next.Number {
		return err
	}
	lost := Event{Place: Place{Number: last, At: p.Next.At, Gap: true}, Kind: Gap, State: Dropped, Times: int64(last - p.Next.Number)}
	p.Next, p.Events = lost.Place, append(p.Events, lost)
	return nil
}

// decode makes a gap of a row that is damaged: those behind it are to be read.
func decode(row []byte, number uint64) (e Event) {
	if kv.Decode(row, &e) != nil {
		e = Event{Kind: Gap, State: Dropped, Times: 1}
	}
	e.Place = Place{Number: number, At: e.At}
	return e
}

// at reads the event of a number. mail.NotFound: it is not kept.
func (r Reader) at(f *Feed, number uint64) (Event, error) {
	row, err := r.R.Get(key(eventRows, f.Login, number))
	if err == nil && (row == nil || number <= f.Dropped.Number) {
		err = notKept(f.Login)
	}
	if err != nil {
		return Event{}, err
	}
	return decode(row, number), nil
}

func notKept(login mail.Login) error {
	return mail.Fail(mail.NotFound, fmt.Sprintf("that event of account %s has expired", login))
}

// Event reads one. mail.NotFound: it is not kept.
func (r Reader) Event(f *Feed, p Place) (Event, error) {
	e, err := r.at(f, p.Number)
	if err == nil && e.Place != p {
		err = notKept(f.Login)
	}
	return e, err
}

// find says where in a feed somebody goes on who was at a place, and what he must know if that is elsewhere.
func (r Reader) find(f *Feed, p Place) (from Place, gap []Event, err error) {
	missing := func(from Place, why string, times uint64) (Place, []Event, error) {
		from.Gap = true
		return from, []Event{{Place: from, Kind: Gap, State: why, Times: int64(times)}}, nil
	}
	switch {
	case p.Number == f.Dropped.Number && p.At == f.Dropped.At, p.Number == f.Last.Number && p.At == f.Last.At:
		return p, nil, nil
	case p.Number < f.Dropped.Number && p.At <= f.Dropped.At:
		return missing(f.Dropped, Dropped, f.Dropped.Number-p.Number)
	case p.Number > f.Dropped.Number && p.Number <= f.Last.Number:
		e, err := r.at(f, p.Number)
		if mail.KindOf(err) == mail.NotFound { // dropped since f was read: so Read finds nothing, and the next one a newer feed
			return p, nil, nil
		}
		if err != nil || e.At == p.At || e.At == 0 {
			return p, nil, err
		}
	}
	// He has read what these rows never had. Of theirs he knows those that are not later than his place.
	from = f.Dropped
	sort.Search(int(f.Kept()), func(i int) bool {
		e, aerr := r.at(f, f.Dropped.Number+1+uint64(i))
		if aerr != nil && mail.KindOf(aerr) != mail.NotFound {
			err = aerr
		}
		later := aerr != nil || e.At == 0 || e.At > p.At // in doubt he gets it twice
		if !later {
			from = e.Place
		}
		return later
	})
	if err != nil {
		return p, nil, err
	}
	return missing(from, Restored, 0)
}

// Before is the place in front of so many of the latest events; 0: in front of all that are kept.
func (r Reader) Before(f *Feed, last int) (Place, error) {
	if last <= 0 || uint64(last) >= f.Kept() {
		return f.Dropped, nil
	}
	e, err := r.at(f, f.Last.Number-uint64(last))
	return e.Place, err
}
