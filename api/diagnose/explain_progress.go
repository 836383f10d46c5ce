package diagnose

import (
	"fmt"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// maxProgressCount limits how many deliveries are counted.
const maxProgressCount = 20_000

// describeProgress describes the progress of the running delivery session, so that a user can distinguish a slow
// server from a dead one.
func (e *inboundExplainer) describeProgress() string {
	c := e.queue.Claim
	text := fmt.Sprintf("a delivery session on node %s has been running for %s", c.Node, e.formatElapsed(c.Since))
	sent := e.countSentSince(c.Since)
	if sent == 0 {
		return text
	}
	total := fmt.Sprintf("%d", sent+int(max(0, e.queue.Messages-e.queue.Held)))
	if sent == maxProgressCount {
		total = "at least " + total
	}
	return fmt.Sprintf("%d of %s sent, %s per message; %s", sent, total, formatAverage(mail.At(e.now).Sub(c.Since), sent), text)
}

// countSentSince counts the account's inbound messages delivered since the given time, up to maxProgressCount. A
// session sends in order of arrival and the history lists the newest first, so the scan can stop at the first older
// delivery.
func (e *inboundExplainer) countSentSince(since mail.Time) (sent int) {
	q := &history.Query{Login: e.acct.Login, State: history.StateDelivered, Direction: history.Inbound}
	for entry := range e.scanHistory(q, maxProgressCount, new(bool)) {
		if events := entry.Events; len(events) == 0 || events[len(events)-1].At < since {
			break
		}
		sent++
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
