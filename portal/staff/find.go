package staff

import (
	"net/http"
	"net/url"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

type findPage struct {
	web.Frame
	Query  string
	Wrong  string
	Found  wire.Found
	Rows   []foundRow
	Sender string // what was looked for, if mail from there was found: ADDRESS or @DOMAIN
}

// foundRow is a hit with its page.
type foundRow struct {
	wire.Hit
	Link  string
	State state
}

// find leads to what was meant, or lists what may be.
func find(v *web.Request) error {
	p := &findPage{Frame: web.Frame{Title: "Find a message"}, Query: v.Query("q")}
	if p.Query == "" {
		return v.Redirect("/")
	}
	var err error
	p.Found, err = v.API.Find(v.Ctx, p.Query)
	if mail.KindOf(err) == mail.Invalid && err != nil {
		p.Wrong = err.Error()
		return v.RenderStatus("find", http.StatusUnprocessableEntity, p)
	}
	if err != nil {
		return err
	}
	for _, h := range p.Found.Hits {
		state := h.State
		if h.PutOff() {
			state = putOff
		}
		p.Rows = append(p.Rows, foundRow{h, hitLink(&h), stateWords[state]})
	}
	p.Sender = sentFrom(p.Found)
	if len(p.Rows) == 1 {
		return v.Redirect(p.Rows[0].Link)
	}
	return v.Render("find", p)
}

// sentFrom is the address or domain that was looked for, if somebody there has sent what was found.
func sentFrom(f wire.Found) string {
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

// state is a word and its class.
type state struct{ Word, Class string }

// putOff is the state of an attempt whose sender was asked to come again: nobody got an error.
const putOff = "put off"

// stateWords are those of messages, in the history and in queues.
var stateWords = map[string]state{
	"waiting": {"queued", ""}, "delivered": {"delivered", "ok"}, "returned": {"bounced", "wrong"}, "removed": {"removed", "hold"},
	"quarantined": {"quarantined", "hold"}, "expired": {"expired in quarantine", ""}, "refused": {"rejected", "wrong"}, putOff: {"deferred, sender will retry", "busy"},
	wire.StateActive: {"delivering", "busy"}, wire.StateDeferred: {"queued", ""}, wire.StateHold: {"on hold", "hold"},
	wire.StateMailbox: {"in mailbox", ""}, wire.StateQuarantine: {"quarantined", "hold"}, wire.StateTrash: {"removed", "hold"},
	wire.StateDeleted: {"deleted by the customer", "hold"},
}
