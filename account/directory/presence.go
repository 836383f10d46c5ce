package directory

import (
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"time"
	"unicode/utf8"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Presence limits.
const (
	MaxSessions      = 16             // sessions kept per login, including ended ones; the oldest is dropped first
	MaxNASName       = 253            // bytes of Event.NAS; the maximum size of a RADIUS attribute value
	MaxSessionID     = 253            // bytes of Event.Session
	MaxNetworks      = 256            // of EventDetails.Networks
	SessionRetention = 24 * time.Hour // how long an ended session is kept, so that a late packet cannot revive it
)

// ReconnectGrace is how long after the Start of a reconnect the Stop of the old session may arrive. An access
// server can be slow to detect a dropped line.
const ReconnectGrace = 5 * time.Minute

// RestartRetransmitWindow is how long an Accounting-On or -Off with the same access server and Acct-Session-Id
// counts as a retransmission. It must be short, because many access servers send the same ID at every restart.
const RestartRetransmitWindow = 2 * time.Minute

// Presence is an account's online status, derived from login events.
type Presence struct {
	Login               mail.Login `cbor:"8,keyasint"`
	Online              bool       `cbor:"1,keyasint,omitempty"`
	Since               mail.Time  `cbor:"2,keyasint,omitempty"` // when Online last changed
	LastEvent           mail.Time  `cbor:"3,keyasint,omitempty"` // when the last event was applied
	Sessions            []Session  `cbor:"4,keyasint,omitempty"` // in order of arrival; at most MaxSessions
	DuplicateLogins     int        `cbor:"5,keyasint,omitempty"` // violations of the one-session rule (guarantee B16)
	LastDuplicate       mail.Time  `cbor:"6,keyasint,omitempty"`
	LastDuplicateDetail string     `cbor:"7,keyasint,omitempty"` // human-readable description

	PastAddresses []netip.Addr `cbor:"9,keyasint,omitempty"` // those with an addressUse, least recently used first
}

// Session is one connection of a customer to the access network.
type Session struct {
	NAS      string     `cbor:"1,keyasint,omitempty"` // access server; empty for HTTP, file and command line events
	ID       string     `cbor:"2,keyasint,omitempty"` // Acct-Session-Id; empty if the source has none
	Address  netip.Addr `cbor:"3,keyasint,omitempty"` // zero if not reported
	Started  mail.Time  `cbor:"4,keyasint,omitempty"` // time of the first event
	LastSeen mail.Time  `cbor:"5,keyasint,omitempty"` // time of the latest event
	Stopped  mail.Time  `cbor:"6,keyasint,omitempty"` // 0 while online

	StartReceived bool   `cbor:"7,keyasint,omitempty"` // false if only an Interim-Update or Stop has arrived
	BootCount     uint64 `cbor:"8,keyasint,omitempty"` // accessServer.BootCount when the session began
	Source        string `cbor:"9,keyasint,omitempty"` // Event.Source of the first event

	// TimedOut reports that the session ended at Stopped because it had no event for Limits.SessionLifetime. Either
	// its Stop was lost or its access server sends no Interim-Updates. An Interim-Update resumes the session.
	TimedOut bool `cbor:"10,keyasint,omitempty"`

	At             mail.Time `cbor:"11,keyasint,omitempty"` // the newest Event.At
	MultiSessionID string    `cbor:"12,keyasint,omitempty"` // see Event.MultiSessionID
	// began while another session had the same NAS, and the same address or line; see eventHandler.checkReconnect
	Reconnected bool `cbor:"13,keyasint,omitempty"`

	// See EventDetails.
	Line         string `cbor:"14,keyasint,omitempty"`
	Parent       string `cbor:"15,keyasint,omitempty"`
	SelfReported bool   `cbor:"16,keyasint,omitempty"`
	Tunnel       string `cbor:"17,keyasint,omitempty"`
	TunnelEnds   string `cbor:"18,keyasint,omitempty"`
}

// IsOnline reports whether the session is online.
func (s Session) IsOnline() bool { return s.Stopped == 0 }

// expireIfIdle marks the session as timed out if it had no event for lifetime; 0 disables the timeout. It also
// applies to a session that a restart ended, which may have timed out long before. A session that a Stop ended is
// unaffected, because the Stop updates LastSeen.
func (s *Session) expireIfIdle(now mail.Time, lifetime time.Duration) {
	end := s.Stopped
	if s.IsOnline() {
		end = now
	}
	if at := s.LastSeen.Add(lifetime); lifetime > 0 && at <= end {
		s.Stopped, s.TimedOut = at, true
	}
}

// accessServer is the record of one access server (NAS).
//
// Accounting-On and -Off end all of the server's sessions, possibly tens of thousands. Updating each would make one
// command too slow, and a per-command limit would leave the rest wrong. Instead the record counts restarts, and
// every reader treats a session with a lower BootCount as ended. A timestamp cannot replace the count, because the
// commands of one log entry share their time.
//
// OnlineSessions is the number of sessions that a restart ends. It includes timed-out sessions until the next event
// for their login.
//
// The record is deleted when both counts are 0, so one record remains for each access server that has ever
// restarted.
type accessServer struct {
	BootCount      uint64    `cbor:"1,keyasint,omitempty"` // number of restarts
	LastRestart    mail.Time `cbor:"2,keyasint,omitempty"`
	OnlineSessions int       `cbor:"3,keyasint,omitempty"` // across all logins
	OnAt           mail.Time `cbor:"4,keyasint,omitempty"`
	OnID           string    `cbor:"5,keyasint,omitempty"` // Acct-Session-Id of the last Accounting-On
	OffAt          mail.Time `cbor:"6,keyasint,omitempty"`
	OffID          string    `cbor:"7,keyasint,omitempty"`
}

func presenceKey(login mail.Login) []byte { return append([]byte(presencePrefix), login...) }
func serverKey(nas string) []byte         { return append([]byte(serverPrefix), nas...) }

func readServer(r kv.Reader, nas string) (accessServer, error) {
	if nas == "" { // events without an access server never report a restart
		return accessServer{}, nil
	}
	s, err := accessServerTable.Get(r, serverKey(nas))
	if err != nil || s == nil {
		return accessServer{}, err
	}
	return *s, nil
}

func (s accessServer) write(tx kv.Tx, nas string) error {
	if s.BootCount == 0 && s.OnlineSessions == 0 {
		return tx.Delete(serverKey(nas))
	}
	return tx.Set(serverKey(nas), kv.Encode(s))
}

// Presence returns a login's presence as of now. If there is no record, only Login is set. lifetime is
// Limits.SessionLifetime. An error is a disk error or mail.Broken.
func (r Reader) Presence(login mail.Login, now mail.Time, lifetime time.Duration) (Presence, error) {
	p, err := presenceTable.Get(r.R, presenceKey(login))
	if mail.IsUndecodable(err) {
		err = &mail.Error{Op: "directory", Kind: mail.Broken,
			Err: fmt.Errorf("the online status of %s is unknown because its record is damaged (%w); the next login event recreates it", login, err)}
	}
	if err != nil || p == nil {
		return Presence{Login: login}, err
	}
	_, err = p.endStaleSessions(lenientServerReader(r.R), now, lifetime)
	return *p, err
}

// Presences iterates in login order over the presence records after the given login. now and lifetime are as for
// Presence.
func (r Reader) Presences(after mail.Login, now mail.Time, lifetime time.Duration, errp *error) iter.Seq[Presence] {
	return func(yield func(Presence) bool) {
		for p := range presenceTable.ScanAfter(r.R, string(after), errp) {
			if _, err := p.endStaleSessions(lenientServerReader(r.R), now, lifetime); err != nil {
				*errp = err
				return
			}
			if !yield(p) {
				return
			}
		}
	}
}

// endStaleSessions ends the sessions whose access server has restarted, and those without an event for lifetime. It
// returns the sessions as accessServer.OnlineSessions currently counts them, that is, before applying timeouts.
func (p *Presence) endStaleSessions(server func(nas string) (accessServer, error), now mail.Time, lifetime time.Duration) ([]Session, error) {
	var late []int
	for i := range p.Sessions {
		s := &p.Sessions[i]
		if !s.IsOnline() {
			continue
		}
		nas, err := server(s.NAS)
		if err != nil {
			return nil, err
		}
		switch {
		case s.BootCount < nas.BootCount && s.Started > nas.LastRestart:
			// The restart was reported late and predates the session.
			s.BootCount = nas.BootCount
			late = append(late, i)
		case s.BootCount < nas.BootCount:
			s.Stopped = nas.LastRestart
		}
	}
	counted := slices.Clone(p.Sessions)
	for _, i := range late { // the restart reset OnlineSessions, so these are not counted
		counted[i].Stopped = now
	}
	for i := range p.Sessions {
		p.Sessions[i].expireIfIdle(now, lifetime)
	}
	if p.Online && p.countOnline() == 0 {
		p.Online = false
		for _, s := range p.Sessions {
			p.Since = max(p.Since, s.Stopped)
		}
	}
	return counted, nil
}

// TimedOutSession returns the most recently ended session, and reports whether the login is offline only because
// that session timed out.
func (p *Presence) TimedOutSession() (Session, bool) {
	var last Session
	for _, s := range p.Sessions {
		if s.IsOnline() {
			return Session{}, false
		}
		if s.Stopped >= last.Stopped {
			last = s
		}
	}
	return last, last.TimedOut
}

func (p *Presence) countOnline() int {
	n := 0
	for _, s := range p.Sessions {
		if s.IsOnline() {
			n++
		}
	}
	return n
}

// pruneSessions enforces SessionRetention and MaxSessions. It drops ended sessions first.
func (p *Presence) pruneSessions(now mail.Time) {
	p.Sessions = slices.DeleteFunc(p.Sessions, func(s Session) bool {
		return !s.IsOnline() && now.Sub(s.Stopped) >= SessionRetention
	})
	for len(p.Sessions) > MaxSessions {
		i := max(0, slices.IndexFunc(p.Sessions, func(s Session) bool { return !s.IsOnline() }))
		p.Sessions = slices.Delete(p.Sessions, i, i+1)
	}
}

// write stores p and updates the session counts of its access servers. before is the result of endStaleSessions,
// and at is the time of the event.
func (p *Presence) write(r *repairer, before []Session, at mail.Time) error {
	p.pruneSessions(r.now)
	p.LastEvent = r.now
	if online := p.countOnline() > 0; online != p.Online {
		p.Online, p.Since = online, max(p.Since, at)
	}
	if err := updateOnlineCounts(r, before, p.Sessions); err != nil {
		return err
	}
	if err := updateSessionIndex(r.tx, p.Login, before, p.Sessions); err != nil {
		return err
	}
	return r.tx.Set(presenceKey(p.Login), kv.Encode(p))
}

// updateOnlineCounts adjusts each access server's OnlineSessions for a change in a login's sessions.
func updateOnlineCounts(r *repairer, before, after []Session) error {
	type delta struct {
		nas string
		n   int
	}
	var deltas []delta // at most 2*MaxSessions; a slice, for deterministic order
	add := func(sessions []Session, n int) {
		for _, s := range sessions {
			if !s.IsOnline() || s.NAS == "" {
				continue
			}
			i := slices.IndexFunc(deltas, func(d delta) bool { return d.nas == s.NAS })
			if i < 0 {
				i, deltas = len(deltas), append(deltas, delta{nas: s.NAS})
			}
			deltas[i].n += n
		}
	}
	add(before, -1)
	add(after, 1)
	for _, d := range deltas {
		if d.n == 0 {
			continue
		}
		nas, err := r.server(d.nas)
		if err != nil {
			return err
		}
		nas.OnlineSessions += d.n
		if err := nas.write(r.tx, d.nas); err != nil {
			return err
		}
	}
	return nil
}

// deletePresence deletes the presence of a removed account and updates the session counts of its access servers.
func deletePresence(tx kv.Tx, now mail.Time, login mail.Login) error {
	r := &repairer{tx: tx, now: now}
	p, err := r.presence(login)
	if err != nil {
		return err
	}
	counted, err := p.endStaleSessions(r.server, now, 0)
	if err != nil {
		return err
	}
	if err := updateOnlineCounts(r, counted, nil); err != nil {
		return err
	}
	return errors.Join(updateSessionIndex(tx, login, counted, nil), p.forgetAddresses(tx, 0), tx.Delete(presenceKey(login)))
}

// validate returns mail.Invalid for a malformed event.
func (e Event) validate() error {
	var err error
	switch {
	case e.Kind < EventStart || e.Kind > EventOff:
		err = fmt.Errorf("unknown login event type %d", e.Kind)
	case len(e.NAS) > MaxNASName || !utf8.ValidString(e.NAS):
		err = fmt.Errorf("the NAS name is longer than %d bytes or not UTF-8", MaxNASName)
	case !isValidID(e.Session):
		err = fmt.Errorf("the session ID is longer than %d bytes or not UTF-8", MaxSessionID)
	case !isValidID(e.MultiSessionID):
		err = fmt.Errorf("the multi-session ID is longer than %d bytes or not UTF-8", MaxSessionID)
	case !isValidID(e.Details.Line), !isValidID(e.Details.Parent):
		err = fmt.Errorf("the line or the parent session ID is longer than %d bytes or not UTF-8", MaxSessionID)
	case !isValidID(e.Details.Tunnel), !isValidID(e.Details.TunnelEnds):
		err = fmt.Errorf("the tunnel ID is longer than %d bytes or not UTF-8", MaxSessionID)
	case len(e.Details.Networks) > MaxNetworks:
		err = fmt.Errorf("the line has more than %d networks", MaxNetworks)
	case (e.Kind == EventOn || e.Kind == EventOff) && e.NAS == "":
		err = errors.New("a restart event must name a NAS")
	default:
		return nil
	}
	return &mail.Error{Op: "directory.Event", Kind: mail.Invalid, Err: err}
}

// isValidID reports whether s can be stored as the ID of a session, a line or a tunnel.
func isValidID(s string) bool { return len(s) <= MaxSessionID && utf8.ValidString(s) }
