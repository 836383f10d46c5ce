package session

import "bsmtpd/mail/smtptrace"

// What operators see of a lane beside its lines, which smtpclient tells.

// annotateTrace says whose a job is.
func (j *job) annotateTrace(trace *smtptrace.Session) {
	if j.msg.Sender != nil {
		trace.SetAccount(j.msg.Sender.Login)
	}
	if !trace.IsTracing() {
		return
	}
	trace.MatchAddress(j.msg.From)
	for i := range j.to {
		trace.MatchAddress(j.to[i].Address)
	}
}

// openTrace shows the lane to those who look on; its tap is to be closed.
func (w *worker) openTrace() {
	w.trace = w.s.deps.Traces.OpenOutbound(string(w.s.queue), w.s.queue.Login())
	for _, j := range w.tracker.jobs { // who looks for an address wants to see it, too, if no connection stands
		j.annotateTrace(w.trace)
	}
}
