package directory

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Apply records a login event and returns its outcome. now is the state machine's time, which never decreases, and
// lifetime is Limits.SessionLifetime.
//
// A session is identified by its access server, that server's restart count and the Acct-Session-Id. A repeated
// Start, and any event for an ended session, is a duplicate and changes nothing. Packets may therefore be
// retransmitted and reordered, and a late Start does not revive a session.
//
// An event without a session ID (HTTP hook, file, command line) matches any session whose access server and address
// do not contradict it. A Start without an ID always triggers a push, but repeating it does not create a second
// session.
//
// A session without events for lifetime times out, and no longer makes another session a duplicate login. After a
// timeout, a Start begins a new session, a late Stop ends the old one, and an Interim-Update resumes it.
//
// Apply returns mail.Invalid, without changing anything, for a malformed event, and mail.Broken if the account
// record cannot be decoded. Other errors come from the disk.
func (e Event) Apply(tx kv.Tx, now mail.Time, lifetime time.Duration) (EventResult, error) {
	e.At, e.MultiSessionID, e.Details = 0, "", EventDetails{}
	return e.apply(tx, now, lifetime, eventRules{})
}

// Apply is like Event.Apply, with these additional rules:
//   - A Start that is newer than all events of its session is a new login, because an access server reuses IDs
//     after a power failure.
//   - A restart ends only the sessions that started before it.
//   - Neither the second channel of a multilink connection nor a reconnect before the old session's Stop is a
//     duplicate login.
//
// If the event has Details, these rules also apply:
//   - An Interim-Update triggers a push if it reports a new address or resumes a session that timed out.
//   - The sessions of one line are no duplicate login, and a service session ends with its parent.
//   - The session's address is recorded for Reader.IsReassigned.
//   - An event without User-Name applies to the session with its access server and ID; see session_index.go.
func (e TimedEvent) Apply(tx kv.Tx, now mail.Time, lifetime time.Duration) (EventResult, error) {
	e.Event.At, e.Event.MultiSessionID, e.Event.Details = e.At, e.MultiSessionID, EventDetails{}
	if e.Details != nil {
		e.Event.Details = *e.Details
	}
	return e.Event.apply(tx, now, lifetime, eventRules{timed: true, detailed: e.Details != nil})
}

// eventRules selects the rules that were added after protocol version 1.
type eventRules struct {
	timed    bool // those of TimedEvent
	detailed bool // those of TimedEvent.Details
}

func (e Event) apply(tx kv.Tx, now mail.Time, lifetime time.Duration, rules eventRules) (EventResult, error) {
	if err := e.validate(); err != nil {
		return EventResult{}, err
	}
	e.Address = e.Address.Unmap()
	if e.Details.Parent == e.Session {
		e.Details.Parent = ""
	}
	r := &repairer{tx: tx, now: now}
	var result EventResult
	var err error
	switch {
	case e.Kind == EventOn || e.Kind == EventOff:
		at := now
		if rules.timed {
			at = e.occurredAt(now)
		}
		result, err = e.applyRestart(r, at)
	case e.Details.Unnamed:
		result, err = e.applyUnnamed(r, lifetime, rules)
	default:
		result, err = e.applySession(r, lifetime, rules)
	}
	if err != nil {
		return EventResult{}, err
	}
	result.Repairs = r.summary()
	return result, nil
}

// occurredAt returns the time of the event on the cluster's clock: now minus the clamped Delay.
func (e Event) occurredAt(now mail.Time) mail.Time { return now.Add(-min(max(e.Delay, 0), MaxDelay)) }

// applySession updates an account's presence for a RADIUS accounting Start, Stop or Interim-Update.
func (e Event) applySession(r *repairer, lifetime time.Duration, rules eventRules) (EventResult, error) {
	result := EventResult{Login: e.Login}
	account, err := Reader{R: r.tx}.Account(e.Login)
	if err != nil {
		return EventResult{}, err
	}
	if account == nil || account.IsMailbox() { // a user mailbox has no access line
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
	h := eventHandler{Event: e, eventRules: rules, presence: &p, account: account, boot: nas.BootCount, eventTime: at, result: &result}
	if e.Session == "" {
		h.applyWithoutID()
	} else if !h.applyToParent() {
		h.applyWithID()
	}
	if result.Duplicate {
		result.Online = p.Online
		return result, nil
	}
	if rules.detailed && h.seen.IsValid() && !e.Details.SelfReported {
		if err := p.recordAddress(r.tx, h.seen, at, h.isNewAddress); err != nil {
			return EventResult{}, err
		}
	}
	if err := p.write(r, before, at); err != nil {
		return EventResult{}, err
	}
	result.Online = p.Online
	return result, nil
}

// applyRestart applies an Accounting-On or Accounting-Off (RFC 2866 section 5.1) that occurred at eventTime.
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

// eventHandler applies one event to an account's Presence.
type eventHandler struct {
	Event
	eventRules
	presence  *Presence
	account   *Account
	boot      uint64    // restart count of the event's access server
	eventTime mail.Time // see Event.occurredAt
	result    *EventResult

	seen         netip.Addr // the address of the session to which the event was applied
	isNewAddress bool       // the session got that address with this event
}

// applyWithID applies an event with an Acct-Session-Id.
func (h *eventHandler) applyWithID() {
	h.dropServiceSessions()
	s := h.presence.findSession(h.NAS, h.Session, h.boot)
	if s != nil {
		s.Tunnel = cmp.Or(s.Tunnel, h.Details.Tunnel)
		s.TunnelEnds = cmp.Or(s.TunnelEnds, h.Details.TunnelEnds)
	}
	if s != nil && s.TimedOut && h.Kind != EventStart {
		h.resume(s)
		return
	}
	if s != nil && (s.TimedOut || h.isReusedID(s)) {
		// A retransmitted Start would not be this late or have a newer timestamp, so the ID has been reused.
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
		// Record the session as ended, in case its Start arrives later.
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

// isReusedID reports whether the event is a Start that is newer than all events of s. A retransmission is not
// newer, whether the sender repeats the timestamp or advances it along with the delay. The one-second margin allows
// for rounding of both values.
func (h *eventHandler) isReusedID(s *Session) bool {
	return h.timed && h.Kind == EventStart && h.At != 0 && s.At != 0 && h.At.Sub(s.At) > time.Second
}

// applyWithoutID applies an event that has no Acct-Session-Id.
func (h *eventHandler) applyWithoutID() {
	if h.Kind == EventStop {
		for i := range h.presence.Sessions {
			if s := &h.presence.Sessions[i]; s.IsOnline() && !h.contradicts(s) {
				s.LastSeen = max(s.LastSeen, h.eventTime)
				s.Stopped = max(s.Started, h.eventTime)
				h.confirmAddress(s)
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
				if oldAddr == s.Address { // otherwise refresh has already checked the address
					h.checkAddress()
				}
			}
			return
		}
	}
	h.result.TriggersPush = true
	h.startSession()
}

// findSession returns the session with the given ID at an access server with the given restart count, or nil.
func (p *Presence) findSession(nas, id string, boot uint64) *Session {
	for i := range p.Sessions {
		if s := &p.Sessions[i]; s.NAS == nas && s.ID == id && s.BootCount == boot {
			return s
		}
	}
	return nil
}

// resume applies a Stop or Interim-Update to a session that has timed out.
func (h *eventHandler) resume(s *Session) {
	other := slices.IndexFunc(h.presence.Sessions, func(o Session) bool { return o.IsOnline() && !h.onOneLine(*s, o) })
	s.TimedOut, s.Stopped = false, 0
	h.refresh(s)
	h.result.TriggersPush = h.detailed && s.IsOnline()
	if other >= 0 && s.IsOnline() && h.result.DuplicateLogin == DuplicateLoginNone {
		h.reportConcurrentSession(h.presence.Sessions[other])
	}
}

// adopt assigns the event's session ID to a matching session that another source reported without one. It returns
// that session, or nil if there is none.
func (h *eventHandler) adopt() *Session {
	for i := range h.presence.Sessions {
		if s := &h.presence.Sessions[i]; s.IsOnline() && s.ID == "" && !h.contradicts(s) {
			s.NAS, s.ID, s.BootCount, s.LastSeen = h.NAS, h.Session, h.boot, max(s.LastSeen, h.eventTime)
			s.At, s.MultiSessionID = max(s.At, h.At), h.MultiSessionID
			s.Line, s.Parent, s.Tunnel = h.Details.Line, h.Details.Parent, h.Details.Tunnel
			s.TunnelEnds = h.Details.TunnelEnds
			return s
		}
	}
	return nil
}

// contradicts reports whether the event and s name different access servers or addresses. It is used for matching
// when one of them has no session ID.
func (h *eventHandler) contradicts(s *Session) bool {
	return h.NAS != "" && s.NAS != "" && h.NAS != s.NAS ||
		h.Address.IsValid() && s.Address.IsValid() && h.Address != s.Address
}

// newSession returns the session that the event describes.
func (h *eventHandler) newSession() Session {
	return Session{NAS: h.NAS, ID: h.Session, Address: h.Address, Started: h.eventTime, LastSeen: h.eventTime,
		StartReceived: h.Kind == EventStart, BootCount: h.boot, Source: h.Source, At: h.At, MultiSessionID: h.MultiSessionID,
		Line: h.Details.Line, Parent: h.Details.Parent, SelfReported: h.Details.SelfReported, Tunnel: h.Details.Tunnel, TunnelEnds: h.Details.TunnelEnds}
}

// addSession appends a new session for the event and returns it.
func (h *eventHandler) addSession() *Session {
	h.presence.Sessions = append(h.presence.Sessions, h.newSession())
	h.seen, h.isNewAddress = h.Address, true
	return &h.presence.Sessions[len(h.presence.Sessions)-1]
}

// startSession adds an online session and checks for a duplicate login.
func (h *eventHandler) startSession() {
	reconnected, added := false, h.newSession()
	i := slices.IndexFunc(h.presence.Sessions, func(s Session) bool {
		sameNAS := h.timed && h.NAS != "" && s.NAS == h.NAS
		switch {
		case !s.IsOnline() || sameNAS && h.MultiSessionID != "" && s.MultiSessionID == h.MultiSessionID:
			return false
		case h.onOneLine(added, s):
			reconnected = reconnected || added.replaces(s)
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

// checkReconnect handles an event for old, which a newer session appeared to replace. If the newer session started
// more than ReconnectGrace earlier, it was not a reconnect: a second client logged in with the same name and got
// the same fixed address, or used the same line. That is reported as a duplicate login.
func (h *eventHandler) checkReconnect(old *Session) {
	for i := range h.presence.Sessions {
		s := &h.presence.Sessions[i]
		isSuccessor := s.Reconnected && s.IsOnline() && s != old && s.NAS == old.NAS && s.Started >= old.Started
		isOnSameLine := h.detailed && s.sharesLine(*old)
		tookAddress := s.Address == old.Address && !isOnSameLine
		isRival := tookAddress || s.replaces(*old)
		if isSuccessor && isRival && h.eventTime.Sub(s.Started) > ReconnectGrace {
			s.Reconnected = false
			h.reportConcurrentSession(*s)
			return
		}
	}
}

// reportConcurrentSession records a duplicate login because other is also online.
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
	s.Line = cmp.Or(h.Details.Line, s.Line)
	h.confirmAddress(s)
	if h.timed {
		h.checkReconnect(s)
	}
	switch h.Kind {
	case EventStop:
		s.Stopped = max(s.Started, h.eventTime)
		h.result.LineStaysUp = slices.ContainsFunc(h.presence.Sessions, func(o Session) bool { return o.IsOnline() && h.onOneLine(*s, o) })
		return
	case EventStart:
		s.StartReceived = true
	}
	if h.Address.IsValid() && s.Address != h.Address {
		s.Address, s.SelfReported = h.Address, h.Details.SelfReported
		h.seen, h.isNewAddress = h.Address, true
		h.result.TriggersPush = h.result.TriggersPush || h.detailed
		h.checkAddress()
	}
}

// confirmAddress notes that s still has its address. An address that the customer reported counts only once the
// access network repeats it.
func (h *eventHandler) confirmAddress(s *Session) {
	if s.SelfReported && !h.Details.SelfReported && h.Address.IsValid() && s.Address == h.Address {
		s.SelfReported, h.isNewAddress = false, true
	}
	if !s.SelfReported {
		h.seen = s.Address
	}
}

// checkAddress records a duplicate login if none of the account's fixed addresses is the framed address or is routed
// to the line. It compares only addresses of the framed address's family, and does nothing if the account has none.
func (h *eventHandler) checkAddress() {
	if !h.Address.IsValid() || slices.Contains(h.account.Addresses, h.Address) {
		return
	}
	sameFamily := func(a netip.Addr) bool { return a.Is4() == h.Address.Is4() }
	isRouted := func(a netip.Addr) bool {
		return sameFamily(a) && slices.ContainsFunc(h.Details.Networks, func(n netip.Prefix) bool { return n.Contains(a) })
	}
	i := slices.IndexFunc(h.account.Addresses, sameFamily)
	if i < 0 || slices.ContainsFunc(h.account.Addresses, isRouted) {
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
