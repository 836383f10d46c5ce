package session

import "bsmtpd/mail/smtptrace"

// What operators see of a lane beside its lines, which smtpclient tells.

// introduce says whose a job is.
func (j *job) introduce(to *smtptrace.Session) {
	if j.msg.Sender != nil {
		to.SetAccount(j.msg.Sender.Login)
	}
	if !to.IsTracing() {
		return
	}
	to.MatchAddress(j.msg.From)
	for i := range j.to {
		to.MatchAddress(j.to[i].Address)
	}
}

// appear shows the lane to those who look on; its tap is to be closed.
func (l *lane) appear() {
	l.tap = l.s.deps.Board.OpenOutbound(string(l.s.queue), l.s.queue.Login())
	for _, j := range l.led.jobs { // who looks for an address wants to see it, too, if no connection stands
		j.introduce(l.tap)
	}
}
