package login

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// Passkeys need a script: portal.js asks the browser for one, and fills its answer into a form. The forms
// show only where that works.

// passkeyOrigin is where passkeys are good; empty: nowhere.
func passkeyOrigin(v *web.Request) string {
	origin, _ := wire.PasskeySite(v.Site.Settings().URL)
	return origin
}

// tellScript answers a script of the page.
func tellScript(v *web.Request, what any, err error) error {
	if err != nil {
		return err
	}
	v.Writer.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(v.Writer).Encode(what)
}

// formBytes is a value of a form that a script has filled in.
func formBytes(v *web.Request, name string) []byte {
	b, _ := base64.StdEncoding.DecodeString(v.Form(name)) // the call refuses what is no answer
	return b
}

func askPasskey(v *web.Request) error {
	q, err := v.API.AskPasskey(v.Ctx)
	return tellScript(v, q, err)
}

func byPasskey(v *web.Request) error {
	p := &loginPage{Next: web.LocalPath(v.Form("next"))}
	in, err := v.API.LogIn(v.Ctx, wire.LogIn{Passkey: &wire.PasskeyAnswer{ID: formBytes(v, "id"), ClientData: formBytes(v, "client_data"),
		Authenticator: formBytes(v, "authenticator_data"), Signature: formBytes(v, "signature"), User: formBytes(v, "user")}})
	switch {
	case err == nil:
		return enter(v, in, p.Next)
	case mail.KindOf(err) == mail.Denied && !isDisabled(err):
		p.Wrong, p.Says = "passkey", err.Error()
		return showLogIn(v, http.StatusForbidden, p)
	}
	return refused(v, p, err)
}

type passkeyForm struct {
	web.Frame
	Origin string
	Name   string
	Most   int    // letters of a name
	Wrong  string // "name", "exists", "many", "refused"
	Says   string // in the API's words, where they help
}

func passkeyPage(v *web.Request) error {
	return v.RequireRecentLogin(func(v *web.Request) error { return showPasskey(v, http.StatusOK, &passkeyForm{}) })
}

func showPasskey(v *web.Request, status int, p *passkeyForm) error {
	if p.Origin = passkeyOrigin(v); p.Origin == "" || !v.Me.Own {
		return web.NotFound()
	}
	p.Title, p.Most = v.Text("passkey.title"), wire.MostPasskeyName
	return v.RenderStatus("passkey", status, p)
}

func newPasskey(v *web.Request) error {
	q, err := v.API.NewPasskey(v.Ctx)
	return tellScript(v, q, err)
}

func addPasskey(v *web.Request) error {
	p := &passkeyForm{Name: v.Form("name")}
	err := v.API.PutPasskey(v.Ctx, wire.PutPasskey{Name: p.Name, ClientData: formBytes(v, "client_data"), Authenticator: formBytes(v, "authenticator_data"), Key: formBytes(v, "public_key")})
	kind := mail.KindOf(err)
	switch {
	case err == nil:
		return v.RedirectWithNote("/me", web.Note{Kind: "ok", Text: v.Text("passkey.added", "name", p.Name)})
	case kind == mail.Invalid:
		p.Wrong = "name"
	case kind == mail.Exists:
		p.Wrong = "exists"
	case kind == mail.Limit:
		p.Wrong = "many"
	case kind == mail.Denied && !strings.Contains(err.Error(), wire.LogInAgain):
		p.Wrong, p.Says = "refused", err.Error()
	default:
		return err
	}
	return showPasskey(v, wire.StatusOf(kind), p)
}

func removePasskey(v *web.Request) error {
	if err := v.API.RemovePasskey(v.Ctx, v.Form("id")); err != nil && mail.KindOf(err) != mail.NotFound { // the page was sent twice
		return err
	}
	return v.RedirectWithNote("/me", web.Note{Kind: "ok", Text: v.Text("passkey.removed")})
}
