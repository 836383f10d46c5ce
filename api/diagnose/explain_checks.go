package diagnose

import (
	"cmp"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// messages returns a number of messages as text. If partial is set, there may be more.
func messages[N int | int64](n N, partial bool) i18n.Text {
	if partial {
		return i18n.T("messages-at-least", "count", n)
	}
	return i18n.T("messages", "count", n)
}

func (e *inboundExplainer) checkActive() finding.Finding {
	if e.acct.Inactive == "" {
		return finding.OK("account/active")
	}
	until, _ := e.h.Node.Directory().DeferUntil(e.acct) // an unreadable time must not hide the finding
	return finding.Bad("account/inactive", "result", describeRefusal(until, mail.At(e.now)), "reason", e.caller.VisibleInactive(e.acct.Inactive))
}

// checkSuspension reports that an import has suspended an account, or the owner of a user mailbox. prefix is "out-" for
// outbound mail.
func (h *ExplainHandler) checkSuspension(a *directory.Account, prefix string) ([]finding.Finding, error) {
	now := h.Node.Now()
	s, err := h.Node.Spool().ImportSuspension(a.Customer(), now)
	if s == nil {
		return nil, err
	}
	code := prefix + "suspension"
	if s.IsFromSync() {
		code += "/left"
	}
	return only(finding.Bad(code, "customer", a.Customer(), "age", now.Sub(s.Hold.At))), nil
}

// checkIntake checks whether this server accepts new mail at all. That is not specific to the account, but
// customers report such an outage individually.
func (e *inboundExplainer) checkIntake() finding.Finding {
	if e.deliveryStop != nil && e.deliveryStop.IsLeaderless {
		return finding.Bad("intake/stopped/leaderless")
	}
	if err := e.h.Admit(); err != nil {
		return finding.Bad("intake/stopped", "error", err)
	}
	return finding.OK("intake/ok")
}

func (e *inboundExplainer) checkQuota() finding.Finding {
	var percent int64
	if e.quotaBytes > 0 {
		percent = 100 * e.usage.Bytes / e.quotaBytes
	}
	args := []any{"used", mail.Size(e.usage.Bytes), "limit", mail.Size(e.quotaBytes), "percent", percent,
		"count", e.usage.Messages, "outcome", wire.QuotaOutcome(e.defersWhenFull)}
	f, remedy := finding.Warn("quota/low", args...), "raise-quota"
	switch {
	case percent >= quota.WarnPercent && e.hasRoomBesideReturned():
		return finding.Warn("quota/returned", append(args, "returned", mail.Size(e.returnedBytes))...)
	case e.isMailboxFilling():
		return finding.Warn("quota/reserved", append(args, "size", mail.Size(e.mailboxLevel.Limit))...)
	case e.usage.Bytes >= e.quotaBytes:
		f, remedy = finding.Bad("quota/full", args...), "drain-queue"
	case percent < quota.WarnPercent:
		return finding.OK("quota/ok", args...)
	}
	if e.isFullAndPaused() || e.isMostlyMailbox() {
		remedy = "free-mailbox"
	}
	f.Args = append(f.Args, "remedy", i18n.T(remedy), "mailbox", i18n.If(e.isMostlyMailbox(), mail.Size(e.mailboxBytes)))
	switch {
	case e.defersWhenFull:
		return f.Case("defers")
	case e.isFullAndPaused():
		return f.Case("paused")
	}
	return f
}

func (e *inboundExplainer) checkHold() finding.Finding {
	h, code := e.queue.Hold, i18n.T("hold/queue")
	if h == nil && e.suspension != nil {
		h, code = &e.suspension.Hold, i18n.T("hold/queue/suspended", "scope", e.suspension.Scope)
	}
	if !queues.IsHoldActive(h, mail.At(e.now)) {
		if e.out.Queue != nil && e.out.Queue.HeldMessages > 0 {
			return e.checkHeldMessages(e.out.Queue.HeldMessages)
		}
		return finding.OK("hold/none")
	}
	until := i18n.If(h.Until != 0, h.Until.Std().Format(time.RFC3339))
	f := finding.Bad(code.Key, append(code.Args, "by", h.By, "age", e.since(h.At), "reason", h.Reason, "until", until)...)
	f.Quote = func(locale string) string { return holdReason(h, locale) }
	return f
}

// holdReason returns the reason to quote to the customer. The server writes its own reasons in English, after disk
// damage or for an unreadable record, so they are omitted from Dutch text.
func holdReason(h *spool.Hold, locale string) string {
	isServers := h.By == "" || h.By == "salvage"
	if isServers && locale == string(directory.LocaleNL) {
		return ""
	}
	return endpoint.ReasonForCustomer(h.By, h.Reason)
}

// checkHeldMessages reports n individually held messages.
func (e *inboundExplainer) checkHeldMessages(n int64) finding.Finding {
	onlyViruses := len(e.viruses) > 0 && int64(len(e.viruses)) == e.queue.Held
	verdict, held := wire.Warn, i18n.T("held", "total", messages(e.queue.Messages, false))
	if n >= e.queue.Messages && !onlyViruses {
		verdict, held = wire.Bad, i18n.T("held-all")
	}
	var release i18n.Text
	switch {
	case e.heldByRule:
		release.Key = "release/rule"
	case len(e.viruses) == 0:
		release.Key = "release"
	case !onlyViruses:
		release.Key = "release/clean"
	}
	f := finding.New(verdict, "hold/some", "count", n, "held", held, "release", release)
	if len(e.viruses) > 0 {
		first, more := e.viruses[0], len(e.viruses)-1
		f.Args = append(f.Args, "virus", first.Finding(), "virus-advice", first.Advice(e.caller), "more", i18n.If(more > 0, more))
	}
	if onlyViruses {
		return f.Case("virus")
	}
	return f
}

func (e *inboundExplainer) checkQueue() finding.Finding {
	if e.queue.Messages == 0 {
		return finding.OK("queue/empty")
	}
	args := []any{"count", e.queue.Messages, "size", mail.Size(e.queue.Bytes), "age", e.oldestAge()}
	if e.oldestAge() > time.Hour {
		return finding.Warn("queue/old", args...)
	}
	return finding.OK("queue", args...)
}

// oldestAge returns the age of the oldest queued message, or 0 if it is unknown.
func (e *inboundExplainer) oldestAge() time.Duration {
	if e.out.Queue == nil || e.out.Queue.Oldest.IsZero() {
		return 0
	}
	return e.now.Sub(e.out.Queue.Oldest)
}

// checkQuarantine reports the number of quarantined messages, if there are any.
func (e *inboundExplainer) checkQuarantine() ([]finding.Finding, error) {
	q, _, err := e.h.Node.Spool().Queue(spool.QuarantineQueue(e.acct.Login))
	if endpoint.IgnoreCorrupt(err) != nil || q.Messages == 0 {
		return nil, err
	}
	return only(finding.OK("quarantine", "count", q.Messages)), nil
}

func (e *inboundExplainer) checkNextAttempt(lastAttempt finding.Finding) finding.Finding {
	q := &e.queue
	now := mail.At(e.now)
	switch {
	case q.Messages == 0:
		return finding.OK("next-attempt/empty")
	case e.isRetrying() && lastAttempt.IsProblem():
		return e.checkProgress().Case("again")
	case e.isDelivering():
		return e.checkProgress()
	case q.Hold != nil || e.suspension != nil:
		return finding.Warn("next-attempt/held")
	case e.leasedSince != 0:
		return finding.Warn("next-attempt/leased", "age", e.since(e.leasedSince))
	case q.Next == 0:
		return finding.Bad("next-attempt/unscheduled")
	case e.deliveryStop != nil:
		return finding.Skipped("next-attempt/stopped")
	case q.Next <= now:
		return finding.OK("next-attempt/due", "cause", orUnknown(causeTexts[q.Cause]))
	}
	return finding.OK("next-attempt/later", "age", q.Next.Sub(now), "at", q.Next.Std().Format(time.RFC3339), "cause", orUnknown(causeTexts[q.Cause]))
}

func orUnknown(s string) string { return cmp.Or(s, "unknown") }
