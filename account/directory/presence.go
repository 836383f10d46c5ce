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

// Bounds of presence.
const (
	MaxSessions      = 16             // remembered sessions of a login, ended ones included; the oldest goes first
	MaxNASName       = 253            // bytes of Event.NAS, as much as a RADIUS attribute holds
	MaxSessionID     = 253            // bytes of Event.Session
	SessionRetention = 24 * time.Hour // an ended session is known that long, so that a late packet does not bring it back
)

// ReconnectGrace is how long after the new Start of a line the Stop of its old session
// may come: an access server notices late that a line has dropped.
const ReconnectGrace = 5 * time.Minute

// RestartRetransmitWindow is how long an Accounting-On or -Off of the same access server
// with the same Acct-Session-Id counts as a retransmission. Longer would be
// wrong: many access servers send one and the same ID at every restart.
const RestartRetransmitWindow = 2 * time.Minute

const (
	presencePrefix = "P/" // P/<login>: a Presence
	serverPrefix   = "p/" // p/<nas>: an accessServer
)

// Presence is what login events tell about one account.
type Presence struct {
	Login               mail.Login `cbor:"8,keyasint"`
	Online              bool       `cbor:"1,keyasint,omitempty"`
	Since               mail.Time  `cbor:"2,keyasint,omitempty"` // when it last went online or offline
	LastEvent           mail.Time  `cbor:"3,keyasint,omitempty"` // the last event that was applied
	Sessions            []Session  `cbor:"4,keyasint,omitempty"` // in order of first being heard of, at most MaxSessions
	DuplicateLogins     int        `cbor:"5,keyasint,omitempty"` // events that broke the one-session rule (B16)
	LastDuplicate       mail.Time  `cbor:"6,keyasint,omitempty"`
	LastDuplicateDetail string     `cbor:"7,keyasint,omitempty"` // in words
}

// Session is one connection of a customer to the access network.
type Session struct {
	NAS      string     `cbor:"1,keyasint,omitempty"` // access server; empty: told by HTTP, file or command
	ID       string     `cbor:"2,keyasint,omitempty"` // Acct-Session-Id; empty: the source gives none
	Address  netip.Addr `cbor:"3,keyasint,omitempty"` // invalid: not told
	Started  mail.Time  `cbor:"4,keyasint,omitempty"` // when it was first heard of
	LastSeen mail.Time  `cbor:"5,keyasint,omitempty"` // when it was last heard of
	Stopped  mail.Time  `cbor:"6,keyasint,omitempty"` // 0: it is online

	StartReceived bool   `cbor:"7,keyasint,omitempty"` // by a Start; else by an Interim-Update or Stop alone
	BootCount     uint64 `cbor:"8,keyasint,omitempty"` // accessServer.Boot when it began
	Source        string `cbor:"9,keyasint,omitempty"` // Event.Source that first told of it

	// TimedOut says that the session ended because nobody heard of it for
	// Limits.SessionLife, which has gone by at Stopped: its Stop was lost, or its
	// access server sends no Interim-Updates. One brings it back.
	TimedOut bool `cbor:"10,keyasint,omitempty"`

	At             mail.Time `cbor:"11,keyasint,omitempty"` // the newest Event.At
	MultiSessionID string    `cbor:"12,keyasint,omitempty"` // Event.Line
	Reconnected    bool      `cbor:"13,keyasint,omitempty"` // began while another session had its line; see hearing.stillThere
}

// IsOnline reports whether the session is online.
func (s Session) IsOnline() bool { return s.Stopped == 0 }

// expireIfIdle ends the session if nothing was heard of it for life; 0 is for ever. What
// ended at its access server's restart may have been over long before. A Stop is
// heard of when it ends a session, so it ends none that is over.
func (s *Session) expireIfIdle(now mail.Time, lifetime time.Duration) {
	end := s.Stopped
	if s.IsOnline() {
		end = now
	}
	if at := s.LastSeen.Add(lifetime); lifetime > 0 && at <= end {
		s.Stopped, s.TimedOut = at, true
	}
}

// accessServer is the row of one access server.
//
// Accounting-On and -Off end all its sessions, and there can be tens of
// thousands. Touching their rows would make one command as long as that, and a
// limit per command would leave the rest wrong. So the server only counts its
// restarts, and a session that began under an earlier count is over, whoever
// looks at it. A time would not do instead of a count: commands of one log entry
// share their time. Live says how many sessions a restart ends; those that only
// grew old count until their login's next event.
//
// The row goes when nothing is in it; what stays is one row for each access
// server that ever restarted.
type accessServer struct {
	BootCount      uint64    `cbor:"1,keyasint,omitempty"` // restarts so far
	LastRestart    mail.Time `cbor:"2,keyasint,omitempty"` // the last one
	OnlineSessions int       `cbor:"3,keyasint,omitempty"` // sessions online, all logins together
	OnAt           mail.Time `cbor:"4,keyasint,omitempty"`
	OnID           string    `cbor:"5,keyasint,omitempty"` // Acct-Session-Id of the last Accounting-On
	OffAt          mail.Time `cbor:"6,keyasint,omitempty"`
	OffID          string    `cbor:"7,keyasint,omitempty"`
}

func presenceKey(login mail.Login) []byte { return append([]byte(presencePrefix), login...) }
func serverKey(nas string) []byte         { return append([]byte(serverPrefix), nas...) }

func readServer(r kv.Reader, nas string) (accessServer, error) {
	if nas == "" { // events without an access server never speak of its restart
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

// Presence reads what is known about a login's sessions at a time; the zero
// Presence with its Login where nothing is. life is Limits.SessionLife. Errors are
// those of the disk, or mail.Broken.
func (r Reader) Presence(login mail.Login, now mail.Time, lifetime time.Duration) (Presence, error) {
	p, err := presenceTable.Get(r.R, presenceKey(login))
	if isUndecodable(err) {
		err = &mail.Error{Op: "directory", Kind: mail.Broken,
			Err: fmt.Errorf("the online status of %s is unknown because its record is damaged (%w); the next login event recreates it", login, err)}
	}
	if err != nil || p == nil {
		return Presence{Login: login}, err
	}
	_, err = p.endStaleSessions(lenientServerReader(r.R), now, lifetime)
	return *p, err
}

// Presences gives the presence of all logins after one that were ever heard of,
// in order of login. now and life are as for Presence.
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

// endStaleSessions ends the sessions whose access server has restarted since, and those of
// which nothing was heard for life. It gives the sessions as they count at their
// access servers, where nobody knows of age.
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
			// The restart was told late, and is older than the session.
			s.BootCount = nas.BootCount
			late = append(late, i)
		case s.BootCount < nas.BootCount:
			s.Stopped = nas.LastRestart
		}
	}
	counted := slices.Clone(p.Sessions)
	for _, i := range late { // the restart has set the count to 0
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

// TimedOutSession gives the session that ended last, if the login is offline only because
// nothing was heard of it.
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

// pruneSessions forgets what is too old or too much: ended sessions first.
func (p *Presence) pruneSessions(now mail.Time) {
	p.Sessions = slices.DeleteFunc(p.Sessions, func(s Session) bool {
		return !s.IsOnline() && now.Sub(s.Stopped) >= SessionRetention
	})
	for len(p.Sessions) > MaxSessions {
		i := max(0, slices.IndexFunc(p.Sessions, func(s Session) bool { return !s.IsOnline() }))
		p.Sessions = slices.Delete(p.Sessions, i, i+1)
	}
}

// write stores p, and what changed in the count of its access servers. before
// are the sessions as settle gave them, at is when the event happened.
func (p *Presence) write(r *repairer, before []Session, at mail.Time) error {
	p.pruneSessions(r.now)
	p.LastEvent = r.now
	if online := p.countOnline() > 0; online != p.Online {
		p.Online, p.Since = online, max(p.Since, at)
	}
	if err := updateOnlineCounts(r, before, p.Sessions); err != nil {
		return err
	}
	return r.tx.Set(presenceKey(p.Login), kv.Encode(p))
}

// updateOnlineCounts moves the access servers' counts from one state of a login's
// sessions to another.
func updateOnlineCounts(r *repairer, before, after []Session) error {
	type delta struct {
		nas string
		n   int
	}
	var deltas []delta // at most 2*MaxSessions; a slice keeps its order, a map does not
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

// deletePresence removes all that is known about a login's sessions. Whoever
// removes an account calls it.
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
	return tx.Delete(presenceKey(login))
}

// validate refuses events that no source may send.
func (e Event) validate() error {
	var err error
	switch {
	case e.Kind < EventStart || e.Kind > EventOff:
		err = fmt.Errorf("unknown login event type %d", e.Kind)
	case len(e.NAS) > MaxNASName || !utf8.ValidString(e.NAS):
		err = fmt.Errorf("the NAS name is longer than %d bytes or not UTF-8", MaxNASName)
	case len(e.Session) > MaxSessionID || !utf8.ValidString(e.Session):
		err = fmt.Errorf("the session ID is longer than %d bytes or not UTF-8", MaxSessionID)
	case len(e.MultiSessionID) > MaxSessionID || !utf8.ValidString(e.MultiSessionID):
		err = fmt.Errorf("the multi-session ID is longer than %d bytes or not UTF-8", MaxSessionID)
	case (e.Kind == EventOn || e.Kind == EventOff) && e.NAS == "":
		err = errors.New("a restart event must name a NAS")
	default:
		return nil
	}
	return &mail.Error{Op: "directory.Event", Kind: mail.Invalid, Err: err}
}
