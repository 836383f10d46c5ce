package session

import "bsmtpd/mail/smtptrace"

// This file adds a worker's queue, account and addresses to the SMTP trace. Package smtpclient traces the protocol
// lines.

// annotateTrace passes the job's sending account and addresses to trace, so that trace filters can match them.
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

// openTrace registers the worker for SMTP tracing. The caller must close w.trace.
func (w *worker) openTrace() {
	w.trace = w.a.deps.Traces.OpenOutbound(string(w.a.queue), w.a.queue.Login())
	for _, j := range w.tracker.jobs { // an address filter must match even if the connection fails
		j.annotateTrace(w.trace)
	}
}
