package directory

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Apply records a login event and tells what it led to. now is the machine's
// time, which never goes back; life is Limits.SessionLife.
//
// A session is known by access server, restart of that server and
// Acct-Session-Id. A Start that was heard before, and everything about a session
// that has ended, is a Duplicate: nothing changes. So packets may be repeated and
// may overtake each other, and a late Start does not bring a session back.
//
// An event without a session ID (HTTP hook, file, command) speaks of every
// session that it does not contradict by access server or address. A Start
// without ID always Triggers; told twice it makes no second session.
//
// A session that was silent for life is over, and no second login is one too many
// for it. A Start begins it anew, a late Stop ends it, and an Interim-Update takes
// back that it was over.
//
// Errors: mail.Invalid for an event that no source may send, then nothing is
// changed; mail.Broken for an account's row that does not decode; those of the
// disk.
func (e Event) Apply(tx kv.Tx, now mail.Time, life time.Duration) (Seen, error) {
	e.At, e.Line = 0, ""
	return e.hear(tx, now, life, false)
}

// Apply is Event.Apply, and knows more: a Start that is newer than all that was heard
// of its session is another login, for an access server that lost its power begins its
// IDs anew; a restart ends only the sessions that are older; and neither the second
// channel of a line nor a line that comes back before its old session has ended is a
// double login.
func (e Timed) Apply(tx kv.Tx, now mail.Time, life time.Duration) (Seen, error) {
	e.Event.At, e.Event.Line = e.At, e.Line
	return e.Event.hear(tx, now, life, true)
}

func (e Event) hear(tx kv.Tx, now mail.Time, life time.Duration, timed bool) (Seen, error) {
	if err := e.check(); err != nil {
		return Seen{}, err
	}
	e.Address = e.Address.Unmap()
	m := &mender{tx: tx, now: now}
	var seen Seen
	var err error
	if e.Kind == EventOn || e.Kind == EventOff {
		at := now
		if timed {
			at = e.happened(now)
		}
		seen, err = e.restart(m, at)
	} else {
		seen, err = e.session(m, life, timed)
	}
	if err != nil {
		return Seen{}, err
	}
	seen.Mended = m.text()
	return seen, nil
}

// happened is when it did, by our clock.
func (e Event) happened(now mail.Time) mail.Time { return now.Add(-min(max(e.Delay, 0), MaxDelay)) }

// session applies an event of one session.
func (e Event) session(m *mender, life time.Duration, timed bool) (Seen, error) {
	seen := Seen{Login: e.Login}
	account, err := Reader{R: m.tx}.Account(e.Login)
	if err != nil {
		return Seen{}, err
	}
	if account == nil {
		seen.Unknown = true
		return seen, nil
	}
	p, err := m.presence(e.Login)
	if err != nil {
		return Seen{}, err
	}
	nas, err := m.server(e.NAS)
	if err != nil {
		return Seen{}, err
	}
	before, err := p.settle(m.server, m.now, life)
	if err != nil {
		return Seen{}, err
	}
	at := e.happened(m.now)
	h := hearing{Event: e, timed: timed, p: &p, account: account, boot: nas.Boot, now: at, seen: &seen}
	if e.Session == "" {
		h.unnamed()
	} else {
		h.named()
	}
	if seen.Duplicate {
		seen.Online = p.Online
		return seen, nil
	}
	if err := p.write(m, before, at); err != nil {
		return Seen{}, err
	}
	seen.Online = p.Online
	return seen, nil
}

// restart applies Accounting-On and -Off (RFC 2866 section 5.1), which happened at when.
func (e Event) restart(m *mender, when mail.Time) (Seen, error) {
	nas, err := m.server(e.NAS)
	if err != nil {
		return Seen{}, err
	}
	at, id := &nas.OnAt, &nas.OnID
	if e.Kind == EventOff {
		at, id = &nas.OffAt, &nas.OffID
	}
	if e.Session != "" && e.Session == *id && when.Sub(*at) < RestartRepeated {
		return Seen{Duplicate: true}, nil
	}
	seen := Seen{Sessions: nas.Live}
	*at, *id = when, e.Session
	nas.Boot, nas.At, nas.Live = nas.Boot+1, max(nas.At, when), 0
	return seen, nas.write(m.tx, e.NAS)
}

// hearing is one event on its way into a Presence.
type hearing struct {
	Event
	timed   bool // by the rules of Timed
	p       *Presence
	account *Account
	boot    uint64    // of the event's access server
	now     mail.Time // when it happened
	seen    *Seen
}

// named applies an event with an Acct-Session-Id.
func (h *hearing) named() {
	s := h.find()
	if s != nil && s.Missed && h.Kind != EventStart {
		h.resume(s)
		return
	}
	if s != nil && (s.Missed || h.anew(s)) {
		// Nobody repeats a Start for that long, or with a newer time: the ID is used again.
		gone := *s
		h.p.Sessions = slices.DeleteFunc(h.p.Sessions, func(s Session) bool { return s == gone })
		s = nil
	}
	switch {
	case s != nil && (!s.Live() || h.Kind == EventStart && s.StartHeard):
		h.seen.Duplicate = true
	case s != nil:
		h.refresh(s)
	case h.Kind == EventStop:
		// The Start may still come; it must find that the session is over.
		s = h.adopt()
		if s == nil {
			s = h.add()
		}
		s.Stopped = h.now
	default:
		h.seen.Triggers = true
		if s = h.adopt(); s != nil {
			h.refresh(s)
			return
		}
		h.begin()
	}
}

// anew reports a Start that is newer than all that was heard of s. A repeated packet
// is not, whether its sender repeats the time or counts on; a second is lost where both
// are rounded.
func (h *hearing) anew(s *Session) bool {
	return h.timed && h.Kind == EventStart && h.At != 0 && s.At != 0 && h.At.Sub(s.At) > time.Second
}

// unnamed applies an event without one.
func (h *hearing) unnamed() {
	if h.Kind == EventStop {
		for i := range h.p.Sessions {
			if s := &h.p.Sessions[i]; s.Live() && !h.contradicts(s) {
				s.Heard = max(s.Heard, h.now)
				s.Stopped = max(s.Started, h.now)
			}
		}
		return
	}
	for i := range h.p.Sessions {
		if s := &h.p.Sessions[i]; s.Live() && !h.contradicts(s) {
			known := s.Address
			h.refresh(s)
			if h.Kind == EventStart {
				h.seen.Triggers = true
				if known == s.Address { // else refresh has looked at it
					h.checkAddress()
				}
			}
			return
		}
	}
	h.seen.Triggers = true
	h.begin()
}

// find gives the session that the event names, or nil.
func (h *hearing) find() *Session {
	for i := range h.p.Sessions {
		if s := &h.p.Sessions[i]; s.NAS == h.NAS && s.ID == h.Session && s.Boot == h.boot {
			return s
		}
	}
	return nil
}

// resume applies a Stop or Interim-Update to a session that was thought to be over.
func (h *hearing) resume(s *Session) {
	other := slices.IndexFunc(h.p.Sessions, Session.Live)
	s.Missed, s.Stopped = false, 0
	h.refresh(s)
	if other >= 0 && s.Live() && h.seen.Double == DoubleNone {
		h.second(h.p.Sessions[other])
	}
}

// adopt gives a name to a session that another source told of without one, and
// returns it; nil where there is none.
func (h *hearing) adopt() *Session {
	for i := range h.p.Sessions {
		if s := &h.p.Sessions[i]; s.Live() && s.ID == "" && !h.contradicts(s) {
			s.NAS, s.ID, s.Boot, s.Heard = h.NAS, h.Session, h.boot, max(s.Heard, h.now)
			s.At, s.Line = max(s.At, h.At), h.Line
			return s
		}
	}
	return nil
}

// contradicts reports whether the event cannot be about s, where one of the two
// is without a session ID.
func (h *hearing) contradicts(s *Session) bool {
	return h.NAS != "" && s.NAS != "" && h.NAS != s.NAS ||
		h.Address.IsValid() && s.Address.IsValid() && h.Address != s.Address
}

// add puts a session at the end of the list.
func (h *hearing) add() *Session {
	h.p.Sessions = append(h.p.Sessions, Session{NAS: h.NAS, ID: h.Session, Address: h.Address,
		Started: h.now, Heard: h.now, StartHeard: h.Kind == EventStart, Boot: h.boot, Source: h.Source, At: h.At, Line: h.Line})
	return &h.p.Sessions[len(h.p.Sessions)-1]
}

// begin adds a session that is online now, and looks whether it is one too many.
func (h *hearing) begin() {
	returned := false
	i := slices.IndexFunc(h.p.Sessions, func(s Session) bool {
		same := h.timed && h.NAS != "" && s.NAS == h.NAS
		switch {
		case !s.Live() || same && h.Line != "" && s.Line == h.Line:
			return false
		case same && h.Address.IsValid() && s.Address == h.Address:
			returned = true
			return false
		}
		return true
	})
	if i < 0 {
		h.add().Returned = returned
		h.checkAddress()
		return
	}
	other := h.p.Sessions[i]
	h.add()
	h.second(other)
}

// stillThere looks at a session that is heard of. If its line came back more than
// LineReturns ago, it was no return: somebody else has logged in with the same name, and
// got the same fixed address.
func (h *hearing) stillThere(old *Session) {
	for i := range h.p.Sessions {
		s := &h.p.Sessions[i]
		if s.Returned && s.Live() && s != old && s.NAS == old.NAS && s.Address == old.Address && s.Started >= old.Started &&
			h.now.Sub(s.Started) > LineReturns {
			s.Returned = false
			h.second(*s)
			return
		}
	}
}

// second tells of a session beside another one.
func (h *hearing) second(other Session) {
	h.double(DoubleSession, fmt.Sprintf("logged in%s while another session is online%s since %s",
		where(h.NAS, h.Address), where(other.NAS, other.Address), other.Started.Std().Format("2006-01-02 15:04:05Z")))
}

// refresh applies an event to a session that is online.
func (h *hearing) refresh(s *Session) {
	s.Heard, s.At = max(s.Heard, h.now), max(s.At, h.At)
	if h.Line != "" {
		s.Line = h.Line
	}
	if h.timed {
		h.stillThere(s)
	}
	switch h.Kind {
	case EventStop:
		s.Stopped = max(s.Started, h.now)
		return
	case EventStart:
		s.StartHeard = true
	}
	if h.Address.IsValid() && s.Address != h.Address {
		s.Address = h.Address
		h.checkAddress()
	}
}

// checkAddress tells of a framed address that is not the account's. An account
// without a fixed address of that family has nothing to compare with.
func (h *hearing) checkAddress() {
	if !h.Address.IsValid() || slices.Contains(h.account.Addresses, h.Address) {
		return
	}
	family := func(a netip.Addr) bool { return a.Is4() == h.Address.Is4() }
	i := slices.IndexFunc(h.account.Addresses, family)
	if i < 0 {
		return
	}
	h.double(DoubleAddress, fmt.Sprintf("logged in%s, not with its fixed address %s",
		where(h.NAS, h.Address), h.account.Addresses[i]))
}

func (h *hearing) double(d Double, what string) {
	h.seen.Double = d
	h.p.Doubles++
	h.p.LastDouble, h.p.LastDoubleWhat = h.now, what
}

func where(nas string, a netip.Addr) string {
	var b strings.Builder
	if a.IsValid() {
		b.WriteString(" with " + a.String())
	}
	if nas != "" {
		b.WriteString(" at " + nas)
	}
	return b.String()
}
