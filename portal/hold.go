package portal

import (
	"net/http"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

type queueHoldPage struct {
	Frame
	Name, Short string
	Waits       int64
	Reason, For string
	Wrong       string
}

// holds are for how long a queue can be held.
var holds = map[string]time.Duration{"": 0, "1d": 24 * time.Hour, "7d": 7 * 24 * time.Hour, "14d": 14 * 24 * time.Hour}

// holdQuestion asks before a whole queue is held: that is about mail still to come, as no other action is.
func holdQuestion(v *visit) error {
	if v.query("pick") == "" {
		return v.goTo("/queues")
	}
	return v.askHold(&queueHoldPage{Name: v.query("pick")}, http.StatusOK)
}

func (v *visit) askHold(p *queueHoldPage, status int) error {
	q, err := v.api.Queue(v.ctx, p.Name)
	if err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	p.Waits = q.Messages
	_, p.Short, _ = strings.Cut(p.Name, "/")
	p.Title, p.Current = "Hold the queue for "+p.Short+"?", "queues"
	return v.showAs("hold", status, p)
}

func holdQueue(v *visit) error {
	p := &queueHoldPage{Name: v.form("pick"), Reason: v.form("reason"), For: v.form("for")}
	if p.Reason == "" {
		p.Wrong = "Enter a reason for the audit log."
		return v.askHold(p, http.StatusUnprocessableEntity)
	}
	h := wire.QueueHold{Reason: p.Reason}
	if d := holds[p.For]; d > 0 {
		h.Until = time.Now().Add(d)
	}
	if err := v.api.HoldQueue(v.ctx, p.Name, h); err != nil {
		return err
	}
	return v.did(queueLink(p.Name), Note{Kind: "ok", Text: "The queue is on hold, including new mail."})
}

// releaseQueue ends the hold of a whole queue.
func releaseQueue(v *visit) error {
	name := v.form("pick")
	if err := v.api.ReleaseQueue(v.ctx, name); err != nil {
		return err
	}
	return v.did(queueLink(name), Note{Kind: "ok", Text: "Queue released. Individually held messages stay on hold."})
}
