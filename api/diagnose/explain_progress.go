package diagnose

import (
	"context"
	"fmt"
	"strings"
	"time"

	"bsmtpd/api/finding"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// maxProgressCount limits how many deliveries are counted.
const maxProgressCount = 20_000

// maxOlderDeliveries limits how many deliveries of earlier sessions that count skips.
const maxOlderDeliveries = 1000

// maxListedTransfers limits the large messages whose progress is shown.
const maxListedTransfers = 10

// loadProgress determines the progress of the running delivery session, if there is one.
func (e *inboundExplainer) loadProgress(ctx context.Context) {
	if !e.isDelivering() {
		return
	}
	c := e.queue.Claim
	p := &wire.DeliveryProgress{Since: c.Since.Std(), Sent: e.countSentSince(c.Since)}
	p.Total = p.Sent + int(max(0, e.queue.Messages-e.queue.Held))
	if e.h.Tracer != nil {
		transfers := e.h.Tracer.Transfers(ctx, c.Node, string(e.queue.Name))
		p.Transfers = transfers[:min(len(transfers), maxListedTransfers)]
	}
	e.out.Progress = p
}

// isReceiving reports whether the running session has delivered mail. It may then use all the connections that the customer's
// firewall allows, so a probe could cause a ban.
func (e *inboundExplainer) isReceiving() bool {
	return e.out.Progress != nil && e.out.Progress.Sent > 0
}

// progressText describes the progress of a delivery session to the customer.
func progressText(words finding.Renderer, p *wire.DeliveryProgress) string {
	var sentences []string
	if p.Sent > 0 {
		sentences = append(sentences, words.ForCustomer(i18n.T("progress", "sent", p.Sent, "total", p.Total)))
	}
	for _, m := range p.Transfers {
		sentences = append(sentences, words.ForCustomer(i18n.T("progress-transfer", "percent", 100*m.Sent/m.Size)))
	}
	return strings.TrimSpace(strings.Join(sentences, " "))
}

// checkProgress reports the progress of the running delivery session, so that a user can distinguish a slow server
// from a dead one.
func (e *inboundExplainer) checkProgress() finding.Finding {
	c, p := e.queue.Claim, e.out.Progress
	var transfers []i18n.Text
	for _, m := range p.Transfers {
		transfers = append(transfers, i18n.T("transfer", "id", m.QueueID, "server", m.Server, "percent", 100*m.Sent/m.Size, "size", mail.Size(m.Size)))
	}
	f := finding.OK("next-attempt/running", "node", c.Node, "age", e.since(c.Since), "transfers", transfers)
	if p.Sent == 0 {
		return f
	}
	var total any = p.Total
	if p.Sent == maxProgressCount {
		total = i18n.T("at-least", "n", p.Total)
	}
	f.Args = append(f.Args, "sent", p.Sent, "total", total, "average", formatAverage(e.since(c.Since), p.Sent))
	return f
}

// countSentSince counts the account's inbound messages delivered since the given time, up to maxProgressCount. The
// history lists the newest arrivals first, and these may have been delivered earlier to another route or recipient.
func (e *inboundExplainer) countSentSince(since mail.Time) (sent int) {
	q := &history.Query{Login: e.acct.Login, State: history.StateDelivered, Direction: history.Inbound}
	older := 0
	for entry := range e.scanHistory(q, maxProgressCount, new(bool)) {
		if events := entry.Events; len(events) > 0 && events[len(events)-1].At >= since {
			sent++
			continue
		}
		if older++; older == maxOlderDeliveries {
			break
		}
	}
	return sent
}

// formatAverage formats the duration total/n.
func formatAverage(total time.Duration, n int) string {
	switch avg := total / time.Duration(n); {
	case avg >= 10*time.Second:
		return fmt.Sprintf("%.0f s", avg.Seconds())
	case avg >= time.Second/10:
		return fmt.Sprintf("%.1f s", avg.Seconds())
	default:
		return fmt.Sprintf("%d ms", avg.Milliseconds())
	}
}
