package diagnose

import (
	"fmt"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

const (
	progressRows = 500    // of the history are read at once
	mostProgress = 20_000 // are counted
)

// atWork tells how far the session is that has the queue now: a slow server looks like a dead one
// to who waits for it.
func (e *explaining) atWork() string {
	c := e.queue.Claim
	text := fmt.Sprintf("a delivery session on node %s has been running for %s", c.Node, e.lasting(c.Since))
	sent := e.sentSince(c.Since)
	if sent == 0 {
		return text
	}
	all := fmt.Sprintf("%d", sent+int(max(0, e.queue.Messages-e.queue.Held)))
	if sent == mostProgress {
		all = "at least " + all
	}
	return fmt.Sprintf("%d of %s sent, %s per message; %s", sent, all, each(mail.At(e.now).Sub(c.Since), sent), text)
}

// sentSince counts what the history knows to be delivered since then. A session sends in order of
// arrival, so the last of it stands first there.
func (e *explaining) sentSince(since mail.Time) (sent int) {
	q := &history.Query{Login: e.acct.Login, State: history.StateDelivered, Direction: history.Inbound}
	for at, more := (history.Cursor{}), true; more && sent < mostProgress; {
		page, err := e.h.Node.History().Search(q, at, progressRows)
		if err != nil {
			return sent // a hint; the history itself tells of its damage
		}
		for i := range page.Entries {
			events := page.Entries[i].Events
			if len(events) == 0 || events[len(events)-1].At < since {
				return sent
			}
			sent++
		}
		at, more = page.Next, page.More
	}
	return min(sent, mostProgress)
}

// each is the time that one of several took.
func each(all time.Duration, n int) string {
	switch one := all / time.Duration(n); {
	case one >= 10*time.Second:
		return fmt.Sprintf("%.0f s", one.Seconds())
	case one >= time.Second/10:
		return fmt.Sprintf("%.1f s", one.Seconds())
	default:
		return fmt.Sprintf("%d ms", one.Milliseconds())
	}
}
