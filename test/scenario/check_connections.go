package scenario

import (
	"slices"
	"time"
)

const (
	maxConnections = 10
	refusalMemory  = 12 * time.Hour // for which a client keeps to the number of connections that a server allows
)

// checkConnections checks that a client opens a further connection only after a delivery in the same attempt, or beside a
// large message. It must not repeat one that the server refuses, unless misleading texts or other failures hide the reason.
func (j *judge) checkConnections() {
	refused := -refusalMemory
	for i, c := range j.Conns {
		if c.Beside == 0 {
			continue
		}
		if c.Beside >= maxConnections && !j.Route.IsOutbound() {
			j.report(FewConnections, Event{}, "a connection at %s was opened beside %d others", c.Time, c.Beside)
		}
		if j.BanConnections > 0 && c.Beside == j.BanConnections {
			j.report(NoBan, Event{}, "a connection at %s beside %d others caused a ban", c.Time, c.Beside)
		}
		log := j.Log.until(c.Time)
		if !j.mayAddConnection(log) {
			j.report(FewConnections, Event{}, "a further connection at %s did not follow a delivery", c.Time)
		}
		if !c.IsExcess || j.Wording != nil {
			continue
		}
		isRepeated := c.Time < refused+refusalMemory
		if isRepeated && log.deliversSmoothlyAfter(refused, j.ScanTime) {
			j.report(KeepsCeiling, Event{}, "a connection was refused at %s, and repeated at %s", refused, c.Time)
		}
		mayBeRate := c.Time-j.Conns[i-1].Time < time.Second // only a later one shows that the limit is not per second
		if c.IsRefused && !mayBeRate {                      // a client learns nothing from a connection that it has left unused
			refused = c.Time
		}
	}
}

// mayAddConnection reports whether the last attempt in log has delivered mail, or is sending a large message to a server
// that worked before.
func (j *judge) mayAddConnection(log Log) bool {
	if len(log) == 0 {
		return false
	}
	start, _ := log.attempt(len(log) - 1)
	hasWorked := j.UsedBefore || slices.ContainsFunc(log, Event.isAcknowledged)
	return slices.ContainsFunc(log, func(e Event) bool {
		isLarge := e.At == Body && e.Bytes >= smallBytes
		isProof := e.isAcknowledged() || isLarge && hasWorked
		return e.Time >= start && isProof
	})
}

// deliversSmoothlyAfter reports whether mail was delivered for three scan times after t, without any other refusal than
// that of connections.
func (l Log) deliversSmoothlyAfter(t, scanTime time.Duration) bool {
	for _, e := range l {
		switch {
		case e.Time < t-scanTime:
		case e.Reply != "" && e.Cause != TooManyConns:
			return false
		case e.isAcknowledged() && e.Time > t+3*scanTime:
			return true
		}
	}
	return false
}
