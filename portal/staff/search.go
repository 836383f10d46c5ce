package staff

import (
	"net/http"
	"net/url"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

type searchPage struct {
	web.Frame
	Query  string
	Error  string
	Found  wire.Found
	Rows   []searchRow
	Sender string // what was looked for, if mail from there was found: ADDRESS or @DOMAIN
}

// searchRow is a hit with its page.
type searchRow struct {
	wire.Hit
	Link  string
	State badge
}

// showSearch leads to what was meant, or lists what may be.
func showSearch(req *web.Request) error {
	p := &searchPage{Frame: web.Frame{Title: "Find a message"}, Query: req.Query("q")}
	if p.Query == "" {
		return req.Redirect("/")
	}
	var err error
	p.Found, err = req.API.Find(req.Ctx, p.Query)
	if mail.KindOf(err) == mail.Invalid && err != nil {
		p.Error = err.Error()
		return req.RenderStatus("find", http.StatusUnprocessableEntity, p)
	}
	if err != nil {
		return err
	}
	for _, h := range p.Found.Hits {
		state := h.State
		if h.PutOff() {
			state = stateDeferred
		}
		p.Rows = append(p.Rows, searchRow{h, hitLink(&h), stateBadges[state]})
	}
	p.Sender = matchedSender(p.Found)
	if len(p.Rows) == 1 {
		return req.Redirect(p.Rows[0].Link)
	}
	return req.Render("find", p)
}

// matchedSender is the address or domain that was looked for, if somebody there has sent what was found.
func matchedSender(f wire.Found) string {
	domain := "@" + strings.TrimPrefix(f.Query, "@")
	for _, h := range f.Hits {
		switch {
		case strings.EqualFold(h.Sender, f.Query):
			return f.Query
		case len(h.Sender) > len(domain) && strings.EqualFold(h.Sender[len(h.Sender)-len(domain):], domain):
			return domain
		}
	}
	return ""
}

func hitLink(h *wire.Hit) string {
	switch h.Kind {
	case wire.HitAccount:
		return "/customers/" + url.PathEscape(h.Name)
	case wire.HitQueue:
		return queueLink(h.Name)
	}
	return "/messages/" + url.PathEscape(h.Name)
}

// badge is a word and its class.
type badge struct{ Label, Class string }

// stateDeferred is the state of an attempt whose sender was asked to come again: nobody got an error.
const stateDeferred = "put off"

// stateBadges are those of messages, in the history and in queues.
var stateBadges = map[string]badge{
	"waiting": {"queued", ""}, "delivered": {"delivered", "ok"}, "returned": {"bounced", "wrong"}, "removed": {"removed", "hold"},
	"quarantined": {"quarantined", "hold"}, "expired": {"expired in quarantine", ""}, "refused": {"rejected", "wrong"}, stateDeferred: {"deferred, sender will retry", "busy"},
	wire.StateActive: {"delivering", "busy"}, wire.StateDeferred: {"queued", ""}, wire.StateHold: {"on hold", "hold"},
	wire.StateMailbox: {"in mailbox", ""}, wire.StateQuarantine: {"quarantined", "hold"}, wire.StateTrash: {"removed", "hold"},
	wire.StateDeleted: {"deleted by the customer", "hold"},
}
