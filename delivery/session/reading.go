package session

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
	"bsmtpd/spool"
)

// This file reads the messages and loads the bodies that a plan asks for.

const (
	MaxPageMessages = 64      // message records read into memory at a time
	maxPageBytes    = 1 << 20 // approximate size limit of the records in a page

	// suspendedRetryDelay is the delay before rechecking a message that a rule suspends, in case its hold has not been
	// recorded by then.
	suspendedRetryDelay = time.Minute
	// loadTimeout is after how long a message whose body is in the object store is deferred.
	loadTimeout = time.Minute
)

// RemoteBodies loads the bodies that are in the object store into this node's cache.
type RemoteBodies interface {
	IsRemote(id spool.BodyID) bool
	// Prefetch starts loading bodies, in order. It does not block.
	Prefetch(ids []spool.BodyID)
	// Load waits until reading a body will probably not block. If ctx ends first, loading continues.
	Load(ctx context.Context, id spool.BodyID) error
	// IsLoaded reports whether Load would return immediately and without an error.
	IsLoaded(id spool.BodyID) bool
	// IsFailing reports whether the store is known to be unavailable.
	IsFailing() bool
}

// page is a run of consecutive messages.
type page struct {
	messages []spool.Message
	more     bool
}

// readPage reads one page of messages whose IDs are greater than after.
func (s *Session) readPage(after mail.ID) (*page, error) {
	p, size := &page{}, 0
	var err error
	for m := range s.State.Messages(s.queue, after, &err) {
		plan.FillDeferrals(&m)
		p.messages = append(p.messages, m)
		for _, r := range m.To {
			size += len(r.Address) + len(r.LastReply.Text) + 200
		}
		if p.more = len(p.messages) == MaxPageMessages || size > maxPageBytes; p.more {
			break
		}
	}
	return p, s.ignoreDamaged(err)
}

// nextPage returns the next page. It halts the session if the queue has been suspended. The head page needs no such check,
// because claiming the queue included it.
//
// Session.Wake signals mail that arrives after the last page. A lost signal is harmless, because spool.Finish detects
// messages newer than the last one seen.
func (a *attempt) nextPage() (*page, error) {
	if head := a.head; head != nil {
		a.head = nil
		return head, nil
	}
	suspension, err := a.State.ActiveSuspension(a.queue, a.Now())
	if err != nil || suspension != nil {
		a.control.halt()
		return nil, err
	}
	return a.readPage(a.after)
}

func (a *attempt) read() {
	p, err := a.nextPage()
	var event plan.Mail
	if err == nil && p != nil {
		event, err = a.jobsOf(p)
	}
	if err != nil {
		a.recordReadError(err)
	}
	if err != nil || a.isHalted() {
		a.step(plan.Halt{})
		return
	}
	if n := len(p.messages); n > 0 {
		a.after = p.messages[n-1].ID
	}
	a.isAtEnd = event.IsEnd
	a.step(event)
}

// jobsOf returns the mail in a page that belongs to the attempt's route.
func (a *attempt) jobsOf(p *page) (plan.Mail, error) {
	event := plan.Mail{IsEnd: !p.more}
	for i := range p.messages {
		m := &p.messages[i]
		to, err := a.routeRecipients(m)
		if err != nil {
			return event, err
		}
		if len(to) == 0 || a.skipsStopped(m) {
			continue
		}
		j := &plan.Job{Msg: m, To: to, IsRemote: a.RemoteBodies.IsRemote(m.Body)}
		for k := range to {
			if plan.NeedsHistory(&to[k]) {
				a.addHistory(&event.Histories, to[k].Address)
				j.IsAuthenticated = j.IsAuthenticated || isAuthenticated(m)
			}
		}
		event.Jobs = append(event.Jobs, j)
	}
	event.RouteChangedAt = a.path.routes.changedAt(a.state.LastSuccess)
	return event, nil
}

// routeRecipients returns the recipients of a message that belong to the attempt's route.
func (a *attempt) routeRecipients(m *spool.Message) (to []spool.Recipient, _ error) {
	for _, r := range m.To {
		switch key, err := a.path.keyFor(m, r.Address); {
		case err != nil:
			return nil, err
		case key == a.path.routeKey:
			to = append(to, r)
		case a.path.atrn == nil, a.path.isSplit:
			if !a.routeSet.scans.Swap(true) {
				a.Wake()
			}
		case key.route.ofAddress || key.route.inMailbox:
			if a.path.atrn.hasOtherRoutes = true; !plan.WasTried(r) { // another session follows immediately
				a.plan.Abandon(m.ID)
			}
		}
	}
	return to, nil
}

// skipsStopped reports whether m is held, suspended or recalled. In the last two cases, it schedules another check.
func (a *attempt) skipsStopped(m *spool.Message) bool {
	switch now := a.Now(); {
	case m.IsHeld(now):
		a.plan.Keep(0)
	case a.IsSuspended(m):
		a.plan.Keep(now.Add(suspendedRetryDelay))
	case a.transit.isRecalled(m.ID):
		a.plan.Abandon(m.ID)
	default:
		return false
	}
	return true
}

// reread brings j up to date, and reports whether any of it may still be sent.
func (a *attempt) reread(j *job) bool {
	var m spool.Message
	var err error
	for m = range a.State.Messages(a.queue, j.msg.ID-1, &err) {
		break
	}
	if err = a.ignoreDamaged(err); err != nil {
		a.recordReadError(err)
		a.plan.Abandon(j.msg.ID)
		a.step(plan.Halt{})
		return false
	}
	if m.ID != j.msg.ID || a.skipsStopped(&m) {
		return false
	}
	j.msg = m.AsPushed()
	j.to = slices.DeleteFunc(slices.Clone(j.to), func(r spool.Recipient) bool {
		return !slices.ContainsFunc(m.To, func(queued spool.Recipient) bool { return queued.Address == r.Address })
	})
	return len(j.to) > 0
}

// addHistory adds what the spool knows about a user of a customer's server, unless it cannot be read.
func (e *env) addHistory(histories *plan.Histories, to mail.Address) {
	if _, isKnown := (*histories)[to]; isKnown || !e.queue.IsAccount() {
		return
	}
	h, err := e.State.Acceptance(e.queue, to, e.Now())
	if err != nil {
		return
	}
	if h.Last != "" && e.path.isMixed { // what another route's server has accepted proves nothing about this one
		if route, err := e.path.routes.lookup(h.Last, h.LastAt); err != nil || route != e.path.route {
			h.Last, h.LastAt = "", 0
		}
	}
	if *histories == nil {
		*histories = plan.Histories{}
	}
	(*histories)[to] = h
}

// isAuthenticated reports whether m has passed SPF or DKIM. Only the prepended headers are trusted, because the sender can
// forge those in the message.
func isAuthenticated(m *spool.Message) bool {
	if m.Authenticated {
		return true
	}
	prepended := mimeparse.Open(strings.NewReader(m.PrependHeaders+"\r\n"), mimeparse.Primary)
	passed, _ := msgauth.PassedDomains(prepended.Header.Get("Authentication-Results"))
	return len(passed) > 0
}

// load calls Load only once. A crowded cache evicts the body between two calls, so that repeated calls might never succeed.
func (a *attempt) load(l plan.Load) {
	bodies, e := a.RemoteBodies, &a.env
	if len(l.Prefetch) > 0 && !bodies.IsFailing() {
		bodies.Prefetch(l.Prefetch)
	}
	id := l.Job.Msg.Body
	if bodies.IsLoaded(id) { // the usual case, which needs no goroutine
		a.step(plan.Loaded{Job: l.Job})
		return
	}
	a.spawn(func() {
		defer e.recoverPanic()
		ctx, cancel := context.WithTimeout(e.runCtx, loadTimeout)
		defer cancel()
		err := bodies.Load(ctx, id)
		e.post(func(a *attempt) { a.recordLoad(l.Job, err) })
	})
}

func (a *attempt) recordLoad(j *plan.Job, err error) {
	a.watchdog.recordProgress()
	if errors.Is(err, context.Canceled) { // the node is shutting down
		a.control.halt()
		return
	}
	if err != nil {
		a.deferRemote(j.Msg, j.To, err)
	}
	a.step(plan.Loaded{Job: j, Failed: err != nil})
}
