package diagnose

import (
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
)

// presenceStats is who is offline, and how access servers tell of that.
type presenceStats struct {
	offline map[mail.Login]mail.Time // since when
	byNAS   map[string]*nasStats
}

// nasStats is what is heard of one.
type nasStats struct {
	lastSeen mail.Time // it told of a session
	online   int       // sessions, as far as is known
	started  int       // in the day before it was last heard
}

func (h *OverviewHandler) scanPresence(stop <-chan struct{}) (presenceStats, error) {
	out := presenceStats{map[mail.Login]mail.Time{}, map[string]*nasStats{}}
	now, lifetime := endpoint.SessionClock(h.Node)
	var err error
	n := 0
	for p := range h.Node.Directory().Presences("", now, lifetime, &err) {
		if n++; n%endpoint.PageSize == 0 && isClosed(stop) {
			return out, errStopped
		}
		if !p.Online {
			out.offline[p.Login] = p.Since
		}
		for i := range p.Sessions {
			session := &p.Sessions[i]
			if session.NAS == "" {
				continue
			}
			nas := out.byNAS[session.NAS]
			if nas == nil {
				nas = &nasStats{}
				out.byNAS[session.NAS] = nas
			}
			nas.lastSeen = max(nas.lastSeen, session.LastSeen)
			if session.IsOnline() {
				nas.online++
			}
			if now.Sub(session.Started) < nasWindow {
				nas.started++
			}
		}
	}
	if mail.KindOf(err) == mail.Broken { // a damaged row is begun anew by the next event
		err = nil
	}
	return out, err
}

// An access server is silent when nothing was heard of it for as long as minSilence, and for as long as
// usually brings minMissedEvents.
const (
	nasWindow       = 24 * time.Hour
	minSilence      = time.Hour
	minMissedEvents = 20
)

// silence says for how long nothing was heard, if that is worth a word.
func (nas *nasStats) silence(now mail.Time) (time.Duration, bool) {
	quiet := now.Sub(nas.lastSeen)
	if nas.started < minMissedEvents || quiet < minSilence || quiet > nasWindow {
		return quiet, false
	}
	meanInterval := (nasWindow - quiet) / time.Duration(nas.started) // between two
	return quiet, quiet > minMissedEvents*meanInterval
}
