package diagnose

import (
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
)

// presenceStats lists the offline customers and summarizes the activity of each NAS.
type presenceStats struct {
	offline map[mail.Login]mail.Time // when each customer went offline
	byNAS   map[string]*nasStats
}

// nasStats summarizes the login events from one NAS (network access server).
type nasStats struct {
	lastSeen mail.Time // time of its latest event
	online   int       // sessions believed to be online
	started  int       // sessions started within the last nasWindow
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
	if mail.KindOf(err) == mail.Broken { // the next login event replaces a corrupt record
		err = nil
	}
	return out, err
}

// A NAS counts as silent if it has sent no event for at least minSilence, and for longer than it normally takes to
// send minMissedEvents.
const (
	nasWindow       = 24 * time.Hour
	minSilence      = time.Hour
	minMissedEvents = 20
)

// silence returns the time since the NAS's last event, and whether that is unusually long.
func (nas *nasStats) silence(now mail.Time) (time.Duration, bool) {
	quiet := now.Sub(nas.lastSeen)
	if nas.started < minMissedEvents || quiet < minSilence || quiet > nasWindow {
		return quiet, false
	}
	meanInterval := (nasWindow - quiet) / time.Duration(nas.started) // between logins
	return quiet, quiet > minMissedEvents*meanInterval
}
