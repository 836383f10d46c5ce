package staff

import (
	"net/http"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

type queueHoldPage struct {
	web.Frame
	Name, Short string
	Waits       int64
	Reason, For string
	Wrong       string
}

// holds are for how long a queue can be held.
var holds = map[string]time.Duration{"": 0, "1d": 24 * time.Hour, "7d": 7 * 24 * time.Hour, "14d": 14 * 24 * time.Hour}

// holdQuestion asks before a whole queue is held: that is about mail still to come, as no other action is.
func holdQuestion(v *web.Request) error {
	if v.Query("pick") == "" {
		return v.Redirect("/queues")
	}
	return showQueueHold(v, &queueHoldPage{Name: v.Query("pick")}, http.StatusOK)
}

func showQueueHold(v *web.Request, p *queueHoldPage, status int) error {
	q, err := v.API.Queue(v.Ctx, p.Name)
	if err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	p.Waits = q.Messages
	_, p.Short, _ = strings.Cut(p.Name, "/")
	p.Title, p.Current = "Hold the queue for "+p.Short+"?", "queues"
	return v.RenderStatus("hold", status, p)
}

func holdQueue(v *web.Request) error {
	p := &queueHoldPage{Name: v.Form("pick"), Reason: v.Form("reason"), For: v.Form("for")}
	if p.Reason == "" {
		p.Wrong = "Enter a reason for the audit log."
		return showQueueHold(v, p, http.StatusUnprocessableEntity)
	}
	h := wire.QueueHold{Reason: p.Reason}
	if d := holds[p.For]; d > 0 {
		h.Until = time.Now().Add(d)
	}
	if err := v.API.HoldQueue(v.Ctx, p.Name, h); err != nil {
		return err
	}
	return v.RedirectWithNote(queueLink(p.Name), web.Note{Kind: "ok", Text: "The queue is on hold, including new mail."})
}

// releaseQueue ends the hold of a whole queue.
func releaseQueue(v *web.Request) error {
	name := v.Form("pick")
	if err := v.API.ReleaseQueue(v.Ctx, name); err != nil {
		return err
	}
	return v.RedirectWithNote(queueLink(name), web.Note{Kind: "ok", Text: "Queue released. Individually held messages stay on hold."})
}
