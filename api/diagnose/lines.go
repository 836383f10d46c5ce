package diagnose

import (
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
)

// accessLines is who is offline, and how access servers tell of that.
type accessLines struct {
	offline map[mail.Login]mail.Time // since when
	servers map[string]*accessServer
}

// accessServer is what is heard of one.
type accessServer struct {
	last    mail.Time // it told of a session
	online  int       // sessions, as far as is known
	started int       // in the day before it was last heard
}

func (h *OverviewHandler) accessLines(stop <-chan struct{}) (accessLines, error) {
	out := accessLines{map[mail.Login]mail.Time{}, map[string]*accessServer{}}
	now, life := endpoint.SessionClock(h.Node)
	var err error
	n := 0
	for p := range h.Node.Directory().Presences("", now, life, &err) {
		if n++; n%endpoint.PageSize == 0 && isClosed(stop) {
			return out, errStopped
		}
		if !p.Online {
			out.offline[p.Login] = p.Since
		}
		for i := range p.Sessions {
			one := &p.Sessions[i]
			if one.NAS == "" {
				continue
			}
			a := out.servers[one.NAS]
			if a == nil {
				a = &accessServer{}
				out.servers[one.NAS] = a
			}
			a.last = max(a.last, one.LastSeen)
			if one.IsOnline() {
				a.online++
			}
			if now.Sub(one.Started) < lineDay {
				a.started++
			}
		}
	}
	if mail.KindOf(err) == mail.Broken { // a damaged row is begun anew by the next event
		err = nil
	}
	return out, err
}

// An access server is silent when nothing was heard of it for as long as leastSilence, and for as long as
// usually brings manyEvents.
const (
	lineDay      = 24 * time.Hour
	leastSilence = time.Hour
	manyEvents   = 20
)

// silent says for how long nothing was heard, if that is worth a word.
func (a *accessServer) silent(now mail.Time) (time.Duration, bool) {
	quiet := now.Sub(a.last)
	if a.started < manyEvents || quiet < leastSilence || quiet > lineDay {
		return quiet, false
	}
	usual := (lineDay - quiet) / time.Duration(a.started) // between two
	return quiet, quiet > manyEvents*usual
}
