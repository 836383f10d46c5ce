package diagnose

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/wire"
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
func (t *translator) progressText(p *wire.DeliveryProgress) string {
	var sentences []string
	if p.Sent > 0 {
		text, _ := t.catalog.Translate("progress", "sent", strconv.Itoa(p.Sent), "total", strconv.Itoa(p.Total))
		sentences = append(sentences, text)
	}
	for _, m := range p.Transfers {
		text, _ := t.catalog.Translate("progress-transfer", "percent", strconv.FormatInt(100*m.Sent/m.Size, 10))
		sentences = append(sentences, text)
	}
	return strings.Join(sentences, " ")
}

// describeProgress describes the progress of the running delivery session, so that a user can distinguish a slow
// server from a dead one.
func (e *inboundExplainer) describeProgress() string {
	c := e.queue.Claim
	text := fmt.Sprintf("a delivery session on node %s has been running for %s", c.Node, e.formatElapsed(c.Since))
	for _, m := range e.out.Progress.Transfers {
		text += fmt.Sprintf("; sending message %s to %s, %d%% of %s", m.QueueID, m.Server, 100*m.Sent/m.Size, mail.Size(m.Size))
	}
	sent := e.out.Progress.Sent
	if sent == 0 {
		return text
	}
	total := strconv.Itoa(e.out.Progress.Total)
	if sent == maxProgressCount {
		total = "at least " + total
	}
	return fmt.Sprintf("%d of %s sent, %s per message; %s", sent, total, formatAverage(mail.At(e.now).Sub(c.Since), sent), text)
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
