package staff

import (
	"net/http"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// queueHoldPage is the template data of the form that holds a whole queue.
type queueHoldPage struct {
	web.Frame
	Name, Short string
	Queued      int64
	Reason, For string
	Error       string
}

// holdDurations maps the form's choices to hold durations. Zero means until released.
var holdDurations = map[string]time.Duration{"": 0, "1d": 24 * time.Hour, "7d": 7 * 24 * time.Hour, "14d": 14 * 24 * time.Hour}

// showQueueHold asks for confirmation before a whole queue is held. Unlike actions on messages, this also affects
// future mail.
func showQueueHold(req *web.Request) error {
	if req.Query("pick") == "" {
		return req.Redirect("/queues")
	}
	return renderQueueHold(req, &queueHoldPage{Name: req.Query("pick")}, http.StatusOK)
}

func renderQueueHold(req *web.Request, p *queueHoldPage, status int) error {
	q, err := req.API.Queue(req.Ctx, p.Name)
	if err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	p.Queued = q.Messages
	_, p.Short, _ = strings.Cut(p.Name, "/")
	p.Title, p.Current = "Hold the queue for "+p.Short+"?", "queues"
	return req.RenderStatus("hold", status, p)
}

func holdQueue(req *web.Request) error {
	p := &queueHoldPage{Name: req.Form("pick"), Reason: req.Form("reason"), For: req.Form("for")}
	if p.Reason == "" {
		p.Error = "Enter a reason for the audit log."
		return renderQueueHold(req, p, http.StatusUnprocessableEntity)
	}
	h := wire.QueueHold{Reason: p.Reason}
	if d := holdDurations[p.For]; d > 0 {
		h.Until = time.Now().Add(d)
	}
	var warnings []string
	if err := req.API.CollectWarnings(&warnings).HoldQueue(req.Ctx, p.Name, h); err != nil {
		return err
	}
	return confirm(req, queueLink(p.Name), "The queue is on hold, including new mail.", warnings...)
}

// releaseQueue ends the hold of a whole queue.
func releaseQueue(req *web.Request) error {
	return endQueueHold(req, req.Form("pick"), queueLink(req.Form("pick")))
}

func releaseAccount(req *web.Request) error {
	login := req.HTTP.PathValue("login")
	return endQueueHold(req, "account/"+login, customerPath(mail.Login(login)))
}

// endQueueHold releases a queue and redirects to path.
func endQueueHold(req *web.Request, name, path string) error {
	var warnings []string
	wasHeld, err := req.API.CollectWarnings(&warnings).ReleaseQueueIfHeld(req.Ctx, name)
	if err != nil {
		return err
	}
	n := web.Note{Kind: "ok", Text: "Queue released."}
	if !wasHeld {
		n = web.Note{Kind: "look", Text: "Nothing was released, because the queue was not on hold."}
	}
	return req.RedirectWithNote(path, withWarnings(n, warnings))
}
