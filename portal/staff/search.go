package staff

import (
	"net/http"
	"net/url"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// searchPage is the template data of the search results.
type searchPage struct {
	web.Frame
	Query  string
	Error  string
	Found  wire.SearchResults
	Rows   []searchRow
	Sender string // the query as ADDRESS or @DOMAIN, if it matches the sender of a result
}

// searchRow is a search result with the URL of its page.
type searchRow struct {
	wire.Hit
	Link  string
	State badge
}

// showSearch lists the search results, or redirects to the result if there is only one.
func showSearch(req *web.Request) error {
	p := &searchPage{Title: "Find a message", Query: req.Query("q")}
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
		switch {
		case h.IsDeferred():
			state = stateDeferred
		case h.OnHold:
			state = wire.StateHold
		case h.InJunk:
			state = stateJunk
		case h.InMailbox:
			state = wire.StateMailbox
		}
		p.Rows = append(p.Rows, searchRow{h, hitLink(&h), stateBadges[state]})
	}
	p.Sender = matchedSender(p.Found)
	if len(p.Rows) == 1 && len(p.Found.More) == 0 {
		return req.Redirect(p.Rows[0].Link)
	}
	return req.Render("find", p)
}

// MoreLink returns the URL of the list that has all results of an incomplete search.
func (*searchPage) MoreLink(m wire.MoreHits) string {
	if m.Kind == wire.HitAccount {
		return "/customers?q=" + url.QueryEscape(m.Params["text"])
	}
	q := url.Values{"hours": {"all"}}
	for name, value := range m.Params {
		q.Set(name, value)
	}
	return "/history?" + q.Encode()
}

// matchedSender returns the query as ADDRESS or @DOMAIN if it matches the sender of a result, and "" otherwise.
func matchedSender(f wire.SearchResults) string {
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

// badge is a status label with its CSS class.
type badge struct{ Label, Class string }

// stateDeferred is the state of an inbound attempt that got a 4xx reply. The client retries, so the sender has not
// seen an error.
const stateDeferred = "put off"

// stateJunk is the state of a message that the filter filed in Junk.
const stateJunk = "junk"

// stateBadges maps message states, from both the history and the queues, to badges.
var stateBadges = map[string]badge{
	"waiting": {"queued", ""}, "delivered": {"delivered", "ok"}, "returned": {"bounced", "wrong"}, "removed": {"removed", "hold"},
	"quarantined": {"quarantined", "hold"}, "expired": {"expired in quarantine", ""}, "refused": {"rejected", "wrong"}, stateDeferred: {"deferred, sender will retry", "busy"},
	wire.StateActive: {"delivering", "busy"}, wire.StateDeferred: {"queued", ""}, wire.StateHold: {"on hold", "hold"},
	wire.StateMailbox: {"in mailbox", ""}, wire.StateQuarantine: {"quarantined", "hold"}, wire.StateTrash: {"removed", "hold"},
	wire.StateDeleted: {"deleted by the customer", "hold"}, stateJunk: {"filed in Junk", "hold"},
}
