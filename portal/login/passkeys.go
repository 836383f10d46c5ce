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
func passkeyOrigin(req *web.Request) string {
	origin, _ := wire.PasskeySite(req.Site.Settings().URL)
	return origin
}

// writeJSON answers a script of the page.
func writeJSON(req *web.Request, value any, err error) error {
	if err != nil {
		return err
	}
	req.Writer.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(req.Writer).Encode(value)
}

// formBytes is a value of a form that a script has filled in.
func formBytes(req *web.Request, name string) []byte {
	b, _ := base64.StdEncoding.DecodeString(req.Form(name)) // the call refuses what is no answer
	return b
}

func passkeyLoginOptions(req *web.Request) error {
	options, err := req.API.AskPasskey(req.Ctx)
	return writeJSON(req, options, err)
}

func logInWithPasskey(req *web.Request) error {
	p := &loginPage{Next: web.LocalPath(req.Form("next"))}
	result, err := req.API.LogIn(req.Ctx, wire.LogIn{Passkey: &wire.PasskeyAnswer{ID: formBytes(req, "id"), ClientData: formBytes(req, "client_data"),
		Authenticator: formBytes(req, "authenticator_data"), Signature: formBytes(req, "signature"), User: formBytes(req, "user")}})
	switch {
	case err == nil:
		return startSession(req, result, p.Next)
	case mail.KindOf(err) == mail.Denied && !isDisabled(err):
		p.Error, p.ErrorDetail = "passkey", err.Error()
		return renderLogin(req, http.StatusForbidden, p)
	}
	return renderLoginError(req, p, err)
}

type passkeyPage struct {
	web.Frame
	Origin        string
	Name          string
	MaxNameLength int    // letters of a name
	Error         string // "name", "exists", "many", "refused"
	ErrorDetail   string // in the API's words, where they help
}

func showPasskeyForm(req *web.Request) error {
	return req.RequireRecentLogin(func(req *web.Request) error { return renderPasskeyForm(req, http.StatusOK, &passkeyPage{}) })
}

func renderPasskeyForm(req *web.Request, status int, p *passkeyPage) error {
	if p.Origin = passkeyOrigin(req); p.Origin == "" || !req.Me.Own {
		return web.NotFound()
	}
	p.Title, p.MaxNameLength = req.Text("passkey.title"), wire.MostPasskeyName
	return req.RenderStatus("passkey", status, p)
}

func passkeyCreationOptions(req *web.Request) error {
	options, err := req.API.NewPasskey(req.Ctx)
	return writeJSON(req, options, err)
}

func addPasskey(req *web.Request) error {
	p := &passkeyPage{Name: req.Form("name")}
	err := req.API.PutPasskey(req.Ctx, wire.PutPasskey{Name: p.Name, ClientData: formBytes(req, "client_data"), Authenticator: formBytes(req, "authenticator_data"), Key: formBytes(req, "public_key")})
	kind := mail.KindOf(err)
	switch {
	case err == nil:
		return req.RedirectWithNote("/me", web.Note{Kind: "ok", Text: req.Text("passkey.added", "name", p.Name)})
	case kind == mail.Invalid:
		p.Error = "name"
	case kind == mail.Exists:
		p.Error = "exists"
	case kind == mail.Limit:
		p.Error = "many"
	case kind == mail.Denied && !strings.Contains(err.Error(), wire.LogInAgain):
		p.Error, p.ErrorDetail = "refused", err.Error()
	default:
		return err
	}
	return renderPasskeyForm(req, wire.StatusOf(kind), p)
}

func removePasskey(req *web.Request) error {
	if err := req.API.RemovePasskey(req.Ctx, req.Form("id")); err != nil && mail.KindOf(err) != mail.NotFound { // the page was sent twice
		return err
	}
	return req.RedirectWithNote("/me", web.Note{Kind: "ok", Text: req.Text("passkey.removed")})
}
