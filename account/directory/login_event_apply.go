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
func (e Event) Apply(tx kv.Tx, now mail.Time, lifetime time.Duration) (EventResult, error) {
	e.At, e.MultiSessionID = 0, ""
	return e.apply(tx, now, lifetime, false)
}

// Apply is Event.Apply, and knows more: a Start that is newer than all that was heard
// of its session is another login, for an access server that lost its power begins its
// IDs anew; a restart ends only the sessions that are older; and neither the second
// channel of a line nor a line that comes back before its old session has ended is a
// double login.
func (e TimedEvent) Apply(tx kv.Tx, now mail.Time, lifetime time.Duration) (EventResult, error) {
	e.Event.At, e.Event.MultiSessionID = e.At, e.MultiSessionID
	return e.Event.apply(tx, now, lifetime, true)
}

func (e Event) apply(tx kv.Tx, now mail.Time, lifetime time.Duration, timed bool) (EventResult, error) {
	if err := e.validate(); err != nil {
		return EventResult{}, err
	}
	e.Address = e.Address.Unmap()
	r := &repairer{tx: tx, now: now}
	var result EventResult
	var err error
	if e.Kind == EventOn || e.Kind == EventOff {
		at := now
		if timed {
			at = e.occurredAt(now)
		}
		result, err = e.applyRestart(r, at)
	} else {
		result, err = e.applySession(r, lifetime, timed)
	}
	if err != nil {
		return EventResult{}, err
	}
	result.Repairs = r.summary()
	return result, nil
}

// occurredAt is when it did, by our clock.
func (e Event) occurredAt(now mail.Time) mail.Time { return now.Add(-min(max(e.Delay, 0), MaxDelay)) }

// applySession applies an event of one session.
func (e Event) applySession(r *repairer, lifetime time.Duration, timed bool) (EventResult, error) {
	result := EventResult{Login: e.Login}
	account, err := Reader{R: r.tx}.Account(e.Login)
	if err != nil {
		return EventResult{}, err
	}
	if account == nil {
		result.Unknown = true
		return result, nil
	}
	p, err := r.presence(e.Login)
	if err != nil {
		return EventResult{}, err
	}
	nas, err := r.server(e.NAS)
	if err != nil {
		return EventResult{}, err
	}
	before, err := p.endStaleSessions(r.server, r.now, lifetime)
	if err != nil {
		return EventResult{}, err
	}
	at := e.occurredAt(r.now)
	h := eventHandler{Event: e, timed: timed, presence: &p, account: account, boot: nas.BootCount, eventTime: at, result: &result}
	if e.Session == "" {
		h.applyWithoutID()
	} else {
		h.applyWithID()
	}
	if result.Duplicate {
		result.Online = p.Online
		return result, nil
	}
	if err := p.write(r, before, at); err != nil {
		return EventResult{}, err
	}
	result.Online = p.Online
	return result, nil
}

// applyRestart applies Accounting-On and -Off (RFC 2866 section 5.1), which happened at when.
func (e Event) applyRestart(r *repairer, eventTime mail.Time) (EventResult, error) {
	nas, err := r.server(e.NAS)
	if err != nil {
		return EventResult{}, err
	}
	at, id := &nas.OnAt, &nas.OnID
	if e.Kind == EventOff {
		at, id = &nas.OffAt, &nas.OffID
	}
	if e.Session != "" && e.Session == *id && eventTime.Sub(*at) < RestartRetransmitWindow {
		return EventResult{Duplicate: true}, nil
	}
	result := EventResult{SessionsEnded: nas.OnlineSessions}
	*at, *id = eventTime, e.Session
	nas.BootCount, nas.LastRestart, nas.OnlineSessions = nas.BootCount+1, max(nas.LastRestart, eventTime), 0
	return result, nas.write(r.tx, e.NAS)
}

// eventHandler is one event on its way into a Presence.
type eventHandler struct {
	Event
	timed     bool // by the rules of Timed
	presence  *Presence
	account   *Account
	boot      uint64    // of the event's access server
	eventTime mail.Time // when it happened
	result    *EventResult
}

// applyWithID applies an event with an Acct-Session-Id.
func (h *eventHandler) applyWithID() {
	s := h.findSession()
	if s != nil && s.TimedOut && h.Kind != EventStart {
		h.resume(s)
		return
	}
	if s != nil && (s.TimedOut || h.isReusedID(s)) {
		// Nobody repeats a Start for that long, or with a newer time: the ID is used again.
		stale := *s
		h.presence.Sessions = slices.DeleteFunc(h.presence.Sessions, func(s Session) bool { return s == stale })
		s = nil
	}
	switch {
	case s != nil && (!s.IsOnline() || h.Kind == EventStart && s.StartReceived):
		h.result.Duplicate = true
	case s != nil:
		h.refresh(s)
	case h.Kind == EventStop:
		// The Start may still come; it must find that the session is over.
		s = h.adopt()
		if s == nil {
			s = h.addSession()
		}
		s.Stopped = h.eventTime
	default:
		h.result.TriggersPush = true
		if s = h.adopt(); s != nil {
			h.refresh(s)
			return
		}
		h.startSession()
	}
}

// isReusedID reports a Start that is newer than all that was heard of s. A repeated packet
// is not, whether its sender repeats the time or counts on; a second is lost where both
// are rounded.
func (h *eventHandler) isReusedID(s *Session) bool {
	return h.timed && h.Kind == EventStart && h.At != 0 && s.At != 0 && h.At.Sub(s.At) > time.Second
}

// applyWithoutID applies an event without one.
func (h *eventHandler) applyWithoutID() {
	if h.Kind == EventStop {
		for i := range h.presence.Sessions {
			if s := &h.presence.Sessions[i]; s.IsOnline() && !h.contradicts(s) {
				s.LastSeen = max(s.LastSeen, h.eventTime)
				s.Stopped = max(s.Started, h.eventTime)
			}
		}
		return
	}
	for i := range h.presence.Sessions {
		if s := &h.presence.Sessions[i]; s.IsOnline() && !h.contradicts(s) {
			oldAddr := s.Address
			h.refresh(s)
			if h.Kind == EventStart {
				h.result.TriggersPush = true
				if oldAddr == s.Address { // else refresh has looked at it
					h.checkAddress()
				}
			}
			return
		}
	}
	h.result.TriggersPush = true
	h.startSession()
}

// findSession gives the session that the event names, or nil.
func (h *eventHandler) findSession() *Session {
	for i := range h.presence.Sessions {
		if s := &h.presence.Sessions[i]; s.NAS == h.NAS && s.ID == h.Session && s.BootCount == h.boot {
			return s
		}
	}
	return nil
}

// resume applies a Stop or Interim-Update to a session that was thought to be over.
func (h *eventHandler) resume(s *Session) {
	other := slices.IndexFunc(h.presence.Sessions, Session.IsOnline)
	s.TimedOut, s.Stopped = false, 0
	h.refresh(s)
	if other >= 0 && s.IsOnline() && h.result.DuplicateLogin == DuplicateLoginNone {
		h.reportConcurrentSession(h.presence.Sessions[other])
	}
}

// adopt gives a name to a session that another source told of without one, and
// returns it; nil where there is none.
func (h *eventHandler) adopt() *Session {
	for i := range h.presence.Sessions {
		if s := &h.presence.Sessions[i]; s.IsOnline() && s.ID == "" && !h.contradicts(s) {
			s.NAS, s.ID, s.BootCount, s.LastSeen = h.NAS, h.Session, h.boot, max(s.LastSeen, h.eventTime)
			s.At, s.MultiSessionID = max(s.At, h.At), h.MultiSessionID
			return s
		}
	}
	return nil
}

// contradicts reports whether the event cannot be about s, where one of the two
// is without a session ID.
func (h *eventHandler) contradicts(s *Session) bool {
	return h.NAS != "" && s.NAS != "" && h.NAS != s.NAS ||
		h.Address.IsValid() && s.Address.IsValid() && h.Address != s.Address
}

// addSession puts a session at the end of the list.
func (h *eventHandler) addSession() *Session {
	h.presence.Sessions = append(h.presence.Sessions, Session{NAS: h.NAS, ID: h.Session, Address: h.Address,
		Started: h.eventTime, LastSeen: h.eventTime, StartReceived: h.Kind == EventStart, BootCount: h.boot, Source: h.Source, At: h.At, MultiSessionID: h.MultiSessionID})
	return &h.presence.Sessions[len(h.presence.Sessions)-1]
}

// startSession adds a session that is online now, and looks whether it is one too many.
func (h *eventHandler) startSession() {
	reconnected := false
	i := slices.IndexFunc(h.presence.Sessions, func(s Session) bool {
		sameNAS := h.timed && h.NAS != "" && s.NAS == h.NAS
		switch {
		case !s.IsOnline() || sameNAS && h.MultiSessionID != "" && s.MultiSessionID == h.MultiSessionID:
			return false
		case sameNAS && h.Address.IsValid() && s.Address == h.Address:
			reconnected = true
			return false
		}
		return true
	})
	if i < 0 {
		h.addSession().Reconnected = reconnected
		h.checkAddress()
		return
	}
	other := h.presence.Sessions[i]
	h.addSession()
	h.reportConcurrentSession(other)
}

// checkReconnect looks at a session that is heard of. If its line came back more than
// ReconnectGrace ago, it was no return: somebody else has logged in with the same name, and
// got the same fixed address.
func (h *eventHandler) checkReconnect(old *Session) {
	for i := range h.presence.Sessions {
		s := &h.presence.Sessions[i]
		if s.Reconnected && s.IsOnline() && s != old && s.NAS == old.NAS && s.Address == old.Address && s.Started >= old.Started &&
			h.eventTime.Sub(s.Started) > ReconnectGrace {
			s.Reconnected = false
			h.reportConcurrentSession(*s)
			return
		}
	}
}

// reportConcurrentSession tells of a session beside another one.
func (h *eventHandler) reportConcurrentSession(other Session) {
	h.reportDuplicateLogin(DuplicateLoginSession, fmt.Sprintf("logged in%s while another session is online%s since %s",
		describeOrigin(h.NAS, h.Address), describeOrigin(other.NAS, other.Address), other.Started.Std().Format("2006-01-02 15:04:05Z")))
}

// refresh applies an event to a session that is online.
func (h *eventHandler) refresh(s *Session) {
	s.LastSeen, s.At = max(s.LastSeen, h.eventTime), max(s.At, h.At)
	if h.MultiSessionID != "" {
		s.MultiSessionID = h.MultiSessionID
	}
	if h.timed {
		h.checkReconnect(s)
	}
	switch h.Kind {
	case EventStop:
		s.Stopped = max(s.Started, h.eventTime)
		return
	case EventStart:
		s.StartReceived = true
	}
	if h.Address.IsValid() && s.Address != h.Address {
		s.Address = h.Address
		h.checkAddress()
	}
}

// checkAddress tells of a framed address that is not the account's. An account
// without a fixed address of that family has nothing to compare with.
func (h *eventHandler) checkAddress() {
	if !h.Address.IsValid() || slices.Contains(h.account.Addresses, h.Address) {
		return
	}
	sameFamily := func(a netip.Addr) bool { return a.Is4() == h.Address.Is4() }
	i := slices.IndexFunc(h.account.Addresses, sameFamily)
	if i < 0 {
		return
	}
	h.reportDuplicateLogin(DuplicateLoginAddress, fmt.Sprintf("logged in%s, not with its fixed address %s",
		describeOrigin(h.NAS, h.Address), h.account.Addresses[i]))
}

func (h *eventHandler) reportDuplicateLogin(d DuplicateLogin, detail string) {
	h.result.DuplicateLogin = d
	h.presence.DuplicateLogins++
	h.presence.LastDuplicate, h.presence.LastDuplicateDetail = h.eventTime, detail
}

func describeOrigin(nas string, a netip.Addr) string {
	var b strings.Builder
	if a.IsValid() {
		b.WriteString(" with " + a.String())
	}
	if nas != "" {
		b.WriteString(" at " + nas)
	}
	return b.String()
}
