package history

import (
	"bytes"
	"cmp"
	"math"
	"net/netip"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Query says which attempts are wanted. All that is said must match.
type Query struct {
	Login mail.Login // of this account
	All   bool       // of all accounts, and those before a customer was named

	From     Pattern
	To       Pattern      // one of the recipients
	Whom     Pattern      // the sender or one of the recipients
	Domain   mail.Domain  // of one of the recipients, the same that To is about
	Since    mail.Time    // 0: from the beginning
	Until    mail.Time    // 0: up to now
	Verdicts uint8        // 1<<Verdict of each; 0: any
	Client   netip.Prefix // invalid: any
	State    State
	Way      Way
}

// Way is whether an account has got mail or sent it.
type Way uint8

// The ways.
const (
	AnyWay Way = iota
	Received
	Sent
)

// Entry is an attempt with all that became of it.
type Entry struct {
	Attempt
	Place  Place
	At     mail.Time
	State  State
	Events []Event // the first one first
}

// Reader reads the history.
type Reader struct{ R kv.Reader }

// lookRows are looked at for one Page at most, so that whoever has gone does not keep a
// search over all there is alive.
const lookRows = 200_000

// Page is a stretch of what a search finds, the newest first.
type Page struct {
	Entries []Entry
	Next    Cursor // where the next one begins
	More    bool   // there is one, which may be empty, too
	Damaged int    // rows that were passed over
}

// Cursor is where a search goes on: after this attempt. The zero Cursor is the beginning.
// Attempts for several accounts can have one Place; in a search of one account Login is empty.
type Cursor struct {
	Place Place
	Login mail.Login
}

// Search gives at most limit attempts behind a cursor.
func (r Reader) Search(q *Query, after Cursor, limit int) (Page, error) {
	s := search{r: r, q: q, limit: limit, domain: string(q.Domain), events: events{r: r.R}}
	gone, err := r.gone()
	if err != nil {
		return Page{}, err
	}
	s.gone = gone
	from := []byte(indexRows)
	if after == (Cursor{}) && q.Until != 0 {
		if from, err = firstAt(r.R, q.Until+2*MaxAgo); err != nil || from == nil {
			return Page{}, err
		}
		from = from[:idEnd]
	}
	if q.All {
		if after != (Cursor{}) {
			from = append(attemptKey(after.Login, after.Place), 0)
		}
		err = s.all(from)
	} else {
		lower := append(accountKey(q.Login), from[len(indexRows):]...)
		if after != (Cursor{}) {
			lower = append(listKey(q.Login, after.Place), 0)
		}
		err = s.account(lower)
	}
	return s.page, cmp.Or(err, s.err)
}

// gone are the accounts that were removed lately, and the inverted ID at which each was.
func (r Reader) gone() (all map[mail.Login]string, err error) {
	for k, v := range r.R.Scan([]byte(goneRows), kv.PrefixEnd([]byte(goneRows)), &err) {
		if all == nil {
			all = map[mail.Login]string{}
		}
		all[mail.Login(k[len(goneRows):])] = string(v)
	}
	return all, err
}

// search is one Search at work.
type search struct {
	r      Reader
	q      *Query
	limit  int
	domain string
	lower  []byte // memory for addresses in lower case
	gone   map[mail.Login]string

	events events

	page   Page
	looked int
	done   bool  // the page ends
	err    error // why it ends early
}

// all walks through what everybody has, from a key on.
func (s *search) all(from []byte) (err error) {
	lower := append([]byte(sheetRows), from[len(indexRows):min(len(from), idEnd)]...)
	for k, v := range s.r.R.Scan(lower, kv.PrefixEnd([]byte(sheetRows)), &err) {
		sheet, ok := openSheet(v)
		if !ok {
			continue
		}
		if top := append([]byte(indexRows), sheet.newest...); bytes.Compare(from, top) < 0 {
			if err := s.walk(from, top, nil); err != nil || s.done {
				return err
			}
			from = top
		}
		ok, err := s.sheet(&sheet, from)
		if err != nil || s.done {
			return err
		}
		if ok {
			from = kv.PrefixEnd(append([]byte(indexRows), k[len(sheetRows):]...))
		}
	}
	if err != nil {
		return err
	}
	return s.walk(from, kv.PrefixEnd([]byte(indexRows)), nil)
}

const (
	// fewPlaces of an account are read at first. If one sheet has them all, it is the faster
	// way; if not, four times as many are read next.
	fewPlaces  = 32
	mostPlaces = 4096
)

// account walks through what one account has, from a key of its list on.
func (s *search) account(lower []byte) (err error) {
	name := len(accountKey(s.q.Login))
	upper := kv.PrefixEnd(accountKey(s.q.Login))
	if gone := s.gone[s.q.Login]; gone != "" {
		upper = append(accountKey(s.q.Login), gone...)
	}
	look := fewPlaces
	for more := true; more && !s.done; {
		var t trail
		more = false
		for k := range s.r.R.Scan(lower, upper, &err) {
			if p, ok := placeOf(k[name:]); ok {
				t.rest = append(t.rest, attemptKey(s.q.Login, p)[len(indexRows):])
			} else {
				s.page.Damaged++
			}
			if len(t.rest) == look {
				lower, more = append(bytes.Clone(k), 0), true
				break
			}
		}
		if err != nil {
			return err
		}
		if more {
			end, err := s.dense(t.rest[:fewPlaces])
			if err != nil {
				return err
			}
			if end != nil {
				lower, look = kv.PrefixEnd(append(accountKey(s.q.Login), end...)), fewPlaces
				continue
			}
		}
		if err := s.follow(&t); err != nil {
			return err
		}
		look = min(4*look, mostPlaces)
	}
	return nil
}

// dense looks at the sheet that has all of these attempts, if there is one, and gives the inverted
// ID at which it ends.
func (s *search) dense(keys [][]byte) (end []byte, err error) {
	first, last := keys[0], keys[len(keys)-1]
	for k, v := range s.r.R.Scan(append([]byte(sheetRows), first[:idBytes]...), kv.PrefixEnd([]byte(sheetRows)), &err) {
		end = bytes.Clone(k[len(sheetRows):])
		sheet, ok := openSheet(v)
		if !ok || bytes.Compare(sheet.newest, first) > 0 || bytes.Compare(end, last[:idBytes]) < 0 {
			return nil, nil
		}
		if ok, err := s.sheet(&sheet, append([]byte(indexRows), first...)); !ok {
			return nil, err
		}
		return end, nil
	}
	return nil, err
}

// sheet looks at the attempts of a sheet from a key on, and at the rows of those that may match;
// not ok: it is damaged, and nothing was looked at.
func (s *search) sheet(all *sheet, from []byte) (ok bool, err error) {
	if s.full() {
		return true, nil
	}
	var t trail
	var last []byte
	n, over := 0, false
	for !over {
		key, state, head := all.next()
		if key == nil {
			break
		}
		if last = key; n == 0 && bytes.Compare(key, from[len(indexRows):]) < 0 {
			continue
		}
		n++
		over = s.over(head)
		if !over && s.mayMatch(key, state, head) {
			t.rest = append(t.rest, key)
		}
	}
	if all.err != nil {
		return false, nil
	}
	if err := s.follow(&t); err != nil || s.done {
		return err == nil, err
	}
	s.looked += n
	if k, ok := cutKey(append([]byte(indexRows), last...)); ok {
		s.passed(&k)
		s.page.Next.Place.N = math.MaxUint16 // all of that ID were looked at
	}
	s.done = over
	return true, nil
}

// mayMatch looks at an attempt of a sheet: what has no head must be looked up.
func (s *search) mayMatch(key []byte, state State, head []byte) bool {
	if s.q.State != AnyState && state != AnyState && state != s.q.State {
		return false
	}
	if login := key[min(idBytes, len(key)):]; !s.q.All && (len(login) <= len(s.q.Login) || string(login[:len(s.q.Login)]) != string(s.q.Login) || login[len(s.q.Login)] != 0) {
		return false
	}
	return len(head) == 0 || s.match(head)
}

// follow looks at the attempts of a trail.
func (s *search) follow(t *trail) error {
	for t.next(); len(t.want) > 0 && !s.done; {
		if err := s.walk(bytes.Clone(t.want), kv.PrefixEnd([]byte(indexRows)), t); err != nil {
			return err
		}
	}
	return nil
}

// walk goes through the rows from one key to another, up to the end of the page or of a trail.
func (s *search) walk(from, to []byte, t *trail) (err error) {
	for k, v := range s.r.R.Scan(from, to, &err) {
		key, ok := cutKey(k)
		switch {
		case !ok:
			s.page.Damaged++
			continue
		case t != nil:
			mine, lost := t.follow(k)
			if lost {
				return err
			}
			if !mine {
				continue
			}
		}
		if s.attempt(&key, v); s.done {
			return err
		}
	}
	if t != nil {
		t.want = nil // there are no more rows
	}
	return err
}

// attempt looks at the row of one.
func (s *search) attempt(k *placeKey, v []byte) {
	if s.full() {
		return
	}
	if s.over(v) {
		s.done = true
		return
	}
	s.looked++
	s.passed(k)
	if s.match(v) && !s.hasGone(k) {
		s.found(k, v)
	}
}

// full ends the page if it has enough.
func (s *search) full() bool {
	if s.looked > 0 && (len(s.page.Entries) >= s.limit || s.looked >= lookRows) {
		s.done, s.page.More = true, true
	}
	return s.done
}

// passed lets the next page begin behind an attempt.
func (s *search) passed(k *placeKey) {
	s.page.Next.Place = k.place
	if s.q.All {
		s.page.Next.Login = k.login()
	}
}

func (s *search) hasGone(k *placeKey) bool {
	if s.gone == nil {
		return false
	}
	at, ok := s.gone[k.login()]
	return ok && string(k.part[len(indexRows):idEnd]) >= at
}

// found takes an attempt that matches, if its state does too.
func (s *search) found(k *placeKey, v []byte) {
	events, err := s.events.of(k)
	if err != nil {
		s.err, s.done = err, true
		return
	}
	if s.q.State != AnyState {
		if now, sure := stateAtOnce(v, events); sure && now != s.q.State {
			return
		}
	}
	e, err := entryOf(k.login(), k.place, v, events)
	if err != nil {
		s.page.Damaged++
	} else if s.q.State == AnyState || e.State == s.q.State {
		s.page.Entries = append(s.page.Entries, e)
	}
}

// over reports whether an attempt, and so all that follow, are too old.
func (s *search) over(v []byte) bool {
	if s.q.Since == 0 {
		return false
	}
	at := timeOf(v)
	return at != 0 && at < s.q.Since-MaxAgo
}

// match reads as little of a row as it can.
func (s *search) match(v []byte) bool {
	q, r := s.q, row{b: v}
	r.begin()
	flags := r.byte()
	if q.Way != AnyWay && (q.Way == Sent) != (flags&isSent != 0) {
		return false
	}
	if verdict := r.byte(); q.Verdicts != 0 && q.Verdicts>>verdict&1 == 0 {
		return false
	}
	if at := r.time(); at < q.Since || q.Until != 0 && at > q.Until {
		return false
	}
	client := r.take(uint64(r.byte()))
	if q.Client.IsValid() && !s.isClient(client, flags, v) {
		return false
	}
	from := r.text()
	if !s.fits(&q.From, from) {
		return false
	}
	whom := q.Whom.any() || s.fits(&q.Whom, from)
	if whom && s.domain == "" && q.To.any() {
		return r.err == nil
	}
	found := false
	for n := r.uvarint(); n > 0 && r.err == nil; n-- {
		to := r.text()
		whom = whom || s.fits(&q.Whom, to)
		found = found || (s.domain == "" || isOf(to, s.domain)) && s.fits(&q.To, to)
		if whom && found {
			return true
		}
	}
	return false
}

// isClient compares addresses; where a row stands for many, networks.
func (s *search) isClient(b []byte, flags byte, v []byte) bool {
	ip, ok := netip.AddrFromSlice(b)
	if !ok {
		return false
	}
	if flags&hasMany != 0 {
		if a, _, err := decode(v); err == nil {
			net, err := ip.Prefix(int(a.Bits))
			return err == nil && net.Overlaps(s.q.Client)
		}
	}
	return s.q.Client.Contains(ip)
}

func (s *search) fits(p *Pattern, address []byte) bool {
	if p.any() {
		return true
	}
	s.lower = appendLower(s.lower[:0], address)
	return p.match(s.lower)
}

// isOf reports whether an address has a domain, which is in lower case in both.
func isOf(address []byte, domain string) bool {
	i := len(address) - len(domain)
	return i > 0 && address[i-1] == '@' && string(address[i:]) == domain
}
