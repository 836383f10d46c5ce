package session

import (
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
	"bsmtpd/spool"
)

// Servers ban a client that keeps naming addresses that they reject. A route therefore gets at most 20 repeated
// rejections a day: 12 retries, 5 extra ones and a probe from delivery, and 2 from callouts. A retry that bounces its
// copy does not count, and neither does the daily ETRN.
const (
	AddressRetryInterval = spool.AddressRetryInterval
	maxExtraRejections   = 5
	rationPeriod         = 24 * time.Hour

	// firstExtraDelay separates the first two extra retries for a rate limit. It triples each time, so that the
	// retries last until the first regular one.
	firstExtraDelay = 30 * time.Second
)

// addressRation limits how often a customer's server is offered addresses that it has rejected.
type addressRation struct {
	a       *attempt
	asksAll bool // see mayAskAll

	mu          sync.Mutex // guards what follows
	stored      spool.AddressRefusals
	accepted    map[mail.Address]bool // in this attempt, if rejected mail waits
	rejected    map[mail.Address]bool // in this attempt
	hasAccepted bool                  // any recipient, in this attempt
	isClosed    bool                  // a retry was rejected in this attempt
	isLimited   bool                  // the server has named a limit on volume, so a retry would be wasted
}

// mayAskAll reports whether the attempt offers every rejected address again. A customer asks for that with ETRN after a
// repair, but some servers send ETRN every few minutes.
func (a *attempt) mayAskAll() bool {
	times := &a.state.Refusals.Times
	return a.cause == spool.CauseETRN && times.RejectedAt != 0 && a.began.Sub(times.AskedAt) >= rationPeriod
}

// mayExist reports whether an address was once valid, or m is authenticated mail. Spammers guess most other addresses.
func (a *attempt) mayExist(m *spool.Message, to mail.Address) bool {
	if m.Authenticated || a.acceptance(to).Known {
		return true
	}
	// Only the prepended headers are trusted, because the sender can forge those in the message.
	prepended := a.deps.Cache.openHeader(strings.NewReader(m.PrependHeaders + "\r\n"))
	defer a.deps.Cache.release(prepended)
	passed, _ := msgauth.PassedDomains(prepended.Header.Get("Authentication-Results"))
	return len(passed) > 0
}

// expire forgets the extra rejections once all are a day old. The caller must hold ar.mu.
func (ar *addressRation) expire() {
	if ar.a.now().Sub(ar.stored.ExtraAt) >= rationPeriod {
		ar.stored.Extra, ar.stored.ExtraAt = 0, 0
	}
}

// hasExtra reports whether more than reserve extra rejections are left.
func (ar *addressRation) hasExtra(reserve int) bool {
	ar.mu.Lock()
	defer ar.mu.Unlock()
	ar.expire()
	return ar.stored.Extra+reserve < maxExtraRejections
}

// isRetryDue reports whether the schedule allows a retry. The caller must hold ar.mu.
func (ar *addressRation) isRetryDue() bool {
	return ar.a.rules.hasPassed(ar.stored.RetriedAt.Add(AddressRetryInterval), ar.a.now())
}

// nextExtraRetry returns when the next extra retry is allowed without a request. The caller must hold ar.mu.
func (ar *addressRation) nextExtraRetry() mail.Time {
	delay := firstExtraDelay
	for range ar.stored.Extra - 1 {
		delay *= 3
	}
	return ar.stored.ExtraAt.Add(delay)
}

// takeUnasked removes and returns the recipients of p that the daily ETRN has yet to offer.
func (ar *addressRation) takeUnasked(p *postponedMessage) (unasked []mail.Address) {
	ar.mu.Lock()
	defer ar.mu.Unlock()
	if !ar.asksAll || ar.isLimited {
		return nil
	}
	ar.a.rejections.times.update(func(t *spool.RejectionTimes) { t.AskedAt = ar.a.began })
	var rest []mail.Address
	for _, to := range p.to {
		if ar.rejected[to] {
			rest = append(rest, to)
		} else {
			unasked = append(unasked, to)
		}
	}
	p.to = rest
	return unasked
}

// choose returns the index of the recipient of p that may be retried now, or -1.
func (ar *addressRation) choose(p *postponedMessage) int {
	hasExtra := ar.hasExtra(0)
	isLogin := ar.a.cause.Properties().Online && ar.hasExtra(reservedRejections)
	ar.mu.Lock()
	defer ar.mu.Unlock()
	accepted := slices.IndexFunc(p.to, func(to mail.Address) bool { return ar.accepted[to] })
	unasked := slices.IndexFunc(p.to, func(to mail.Address) bool { return !ar.rejected[to] })
	isAllowed := hasExtra || ar.isRetryDue() || ar.asksAll
	isWanted := p.isExpected || p.readiness == due
	switch {
	case ar.isLimited:
	case accepted >= 0 && isAllowed:
		delete(ar.accepted, p.to[accepted]) // the rejection may be about the sender
		return accepted
	case unasked >= 0 && isLogin && !p.isExpected:
		return unasked
	case ar.isClosed, unasked < 0:
	case isWanted && ar.isRetryDue():
		return unasked
	case p.isExpected && hasExtra:
		next := ar.nextExtraRetry()
		if next <= ar.a.now() || ar.a.cause.Properties().Request {
			return unasked
		}
		ar.a.recordWaiting(0, next)
	}
	return -1
}

// recordResults counts the replies to the RCPT commands of a job.
func (ar *addressRation) recordResults(j *job, results []spool.RecipientResult) {
	ar.mu.Lock()
	defer ar.mu.Unlock()
	for i := range results {
		prev := &j.to[i].Deferral
		isSameServer := prev.History.AtFallback == results[i].Deferral.History.AtFallback
		isRetry := isRejectedAddress(prev) && isSameServer
		if isRejectedAddress(&results[i].Deferral) {
			ar.rejected = putBounded(ar.rejected, j.to[i].Address, true)
		}
		switch {
		case j.rcpt[i].Positive():
			ar.recordAccepted(j.to[i].Address)
			if isRetry { // the extra retries were justified
				ar.stored = spool.AddressRefusals{ProbedAt: ar.stored.ProbedAt}
			}
		case !isRejectedAddress(&results[i].Deferral):
		case j.wasResent, j.wasDoubted:
			ar.countExtra()
		case results[i].Status == spool.Failed, ar.asksAll && results[i].Deferral.Scope == spool.ScopeNone:
		case isRetry && !ar.a.rules.isExempt(&j.msg, prev):
			ar.countRetry()
		case results[i].Deferral.Scope > spool.ScopeMessage:
			ar.isLimited = true
		}
	}
}

// recordUnsettled counts the rejections of a doubted job that is taken back. Its mail counts as untried, so they may recur.
func (ar *addressRation) recordUnsettled(j *job) {
	ar.mu.Lock()
	defer ar.mu.Unlock()
	for _, reply := range j.rcpt {
		if j.mail.Positive() && reply.Permanent() {
			ar.countExtra()
		}
	}
}

func (ar *addressRation) recordAccepted(to mail.Address) {
	ar.hasAccepted = true
	if !ar.a.rejections.times.hasRejectedMail() || len(ar.accepted) >= maxRemembered {
		return
	}
	if ar.accepted == nil {
		ar.accepted = map[mail.Address]bool{}
	}
	ar.accepted[to] = true
}

func (ar *addressRation) countRetry() {
	ar.isClosed = true
	if ar.isRetryDue() {
		ar.stored.RetriedAt = ar.a.began
	} else {
		ar.countExtra()
	}
}

func (ar *addressRation) countExtra() {
	ar.expire()
	ar.stored.Extra++
	ar.stored.ExtraAt = ar.a.now()
}

// isFirstProbe reports whether no earlier attempt has had a probe rejected in the last day, or since the address was
// last accepted.
func (ar *addressRation) isFirstProbe(acceptedAt mail.Time) bool {
	probedAt := ar.a.state.Refusals.Addresses.ProbedAt
	return ar.a.now().Sub(probedAt) >= rationPeriod || acceptedAt > probedAt || ar.a.rules.overrides(probedAt)
}

// probesFail reports whether the server has rejected the probes of an earlier attempt, and accepted nobody since.
func (ar *addressRation) probesFail() bool {
	ar.mu.Lock()
	defer ar.mu.Unlock()
	return ar.a.state.Refusals.Addresses.ProbesFail && !ar.hasAccepted
}

// recordProbe counts the reply to the RCPT command of a probe.
func (ar *addressRation) recordProbe(reply mail.Reply, isExtra bool) {
	ar.mu.Lock()
	defer ar.mu.Unlock()
	switch {
	case reply.Positive():
		ar.hasAccepted = true
	case !reply.Permanent():
	case isExtra:
		ar.countExtra()
	default:
		ar.stored.ProbedAt = ar.a.now()
		ar.stored.ProbesFail = true
	}
}

// snapshot returns the state for the next attempt.
func (ar *addressRation) snapshot() spool.AddressRefusals {
	ar.mu.Lock()
	defer ar.mu.Unlock()
	s := ar.stored
	s.ProbesFail = s.ProbesFail && !ar.hasAccepted
	return s
}
