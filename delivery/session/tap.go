package session

import "bsmtpd/mail/smtptrace"

// What operators see of a lane beside its lines, which smtpclient tells.

// introduce says whose a job is.
func (j *job) introduce(to *smtptrace.Session) {
	if j.msg.Sender != nil {
		to.Of(j.msg.Sender.Login)
	}
	if !to.Traced() {
		return
	}
	to.Names(j.msg.From)
	for i := range j.to {
		to.Names(j.to[i].Address)
	}
}

// appear shows the lane to those who look on; its tap is to be closed.
func (l *lane) appear() {
	l.tap = l.s.deps.Board.Outgoing(string(l.s.queue), l.s.queue.Login())
	for _, j := range l.led.jobs { // who looks for an address wants to see it, too, if no connection stands
		j.introduce(l.tap)
	}
}
