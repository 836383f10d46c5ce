package customer

import (
	"net/http"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// forwardPage is the template data for the forward of a user mailbox.
type forwardPage struct {
	web.Frame
	To    string
	Keep  bool
	Error string

	Forwards []wire.Forward // including the provider's forwards
}

func showForward(req *web.Request) error {
	if req.Me.Address == "" {
		return web.NotFound()
	}
	return renderForward(req, http.StatusOK, &forwardPage{Keep: true})
}

// renderForward lists the mailbox's forwards. Unless the form has an error, it is filled with the user's own forward.
func renderForward(req *web.Request, status int, p *forwardPage) (err error) {
	if p.Forwards, err = web.All(req.API.Forwards(req.Ctx, req.Login(), client.Page{})); err != nil {
		return err
	}
	for _, f := range p.Forwards {
		if f.Kind != wire.ForwardUser || p.Error != "" {
			continue
		}
		p.Keep = f.Keep
		for _, to := range f.To {
			p.To = strings.TrimPrefix(p.To+", "+string(to), ", ")
		}
	}
	p.Title, p.Current = req.Text("menu.forward"), "forward"
	return req.RenderStatus("customer-forward", status, p)
}

// updateForward sets the forward, or removes it if the form has no addresses.
func updateForward(req *web.Request) error {
	if req.Me.Address == "" {
		return web.NotFound()
	}
	p := &forwardPage{To: req.Form("to"), Keep: req.Form("keep") != ""}
	f := wire.PutForward{Keep: p.Keep}
	for to := range strings.FieldsFuncSeq(p.To, func(r rune) bool { return strings.ContainsRune(",; \t", r) }) {
		f.To = append(f.To, mail.Address(to))
	}
	note := web.Note{Kind: "ok", Text: req.Text("forward.saved")}
	var warning string
	var err error
	if len(f.To) > 0 {
		warning, err = req.API.Forward(req.Ctx, string(req.Me.Address), f)
	} else if err = req.API.RemoveForward(req.Ctx, string(req.Me.Address)); err == nil || mail.KindOf(err) == mail.NotFound {
		note.Text, err = req.Text("forward.removed"), nil
	}
	switch kind := mail.KindOf(err); {
	case kind == mail.Invalid || kind == mail.Conflict:
		p.Error = req.Text("forward.wrong")
		return renderForward(req, http.StatusUnprocessableEntity, p)
	case err != nil:
		return err
	case warning != "":
		note = web.Note{Kind: "look", Text: req.Text("forward.no-domain")}
	}
	for stored := range req.API.Forwards(req.Ctx, req.Login(), client.Page{}) {
		switch {
		case stored.Kind != wire.ForwardUser:
		case stored.PausedMailbox != "":
			note = web.Note{Kind: "look", Text: req.Text("forward.saved-paused")}
		case warning != "" && len(stored.Skipped) > 0:
			note.Text = req.Text("forward.resume-hint")
		}
	}
	return req.RedirectWithNote(req.Base+"/forward", note)
}
