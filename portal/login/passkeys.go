package login

import (
	"encoding/base64"
	"encoding/json"
	"net/http"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// Passkeys require JavaScript: portal.js requests the credential from the browser and copies the response into a
// form. The forms are shown only in browsers that support this.

// passkeyOrigin returns the origin for which passkeys are valid, or "" if they are unavailable.
func passkeyOrigin(req *web.Request) string {
	origin, _ := wire.PasskeySite(req.Site.Settings().URL)
	return origin
}

// writeJSON sends value as the JSON response to a script's request. If err is not nil, it returns err instead.
func writeJSON(req *web.Request, value any, err error) error {
	if err != nil {
		return err
	}
	req.Writer.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(req.Writer).Encode(value)
}

// formBytes decodes a base64 form value that portal.js has filled in.
func formBytes(req *web.Request, name string) []byte {
	b, _ := base64.StdEncoding.DecodeString(req.Form(name)) // the API rejects malformed values
	return b
}

func passkeyLoginOptions(req *web.Request) error {
	options, err := req.API.StartPasskeyLogin(req.Ctx)
	return writeJSON(req, options, err)
}

func logInWithPasskey(req *web.Request) error {
	p := &loginPage{Next: web.LocalPath(req.Form("next"))}
	result, err := req.API.LogIn(req.Ctx, wire.LogIn{Passkey: &wire.PasskeyAssertion{ID: formBytes(req, "id"), ClientData: formBytes(req, "client_data"),
		Authenticator: formBytes(req, "authenticator_data"), Signature: formBytes(req, "signature"), User: formBytes(req, "user")}})
	switch {
	case err == nil:
		return startSession(req, result, p.Next)
	case mail.KindOf(err) == mail.Denied && mail.CodeOf(err) != mail.CodeAccountDisabled:
		p.Error, p.ErrorDetail = "passkey", err.Error()
		return renderLogin(req, http.StatusForbidden, p)
	}
	return renderLoginError(req, p, err)
}

// passkeyPage is the template data of the form that adds a passkey.
type passkeyPage struct {
	web.Frame
	Origin        string
	Name          string
	MaxNameLength int    // in characters
	Error         string // "name", "exists", "many", "refused"
	ErrorDetail   string // the API's error message, if it is useful
}

func showPasskeyForm(req *web.Request) error {
	return renderPasskeyForm(req, http.StatusOK, &passkeyPage{})
}

func renderPasskeyForm(req *web.Request, status int, p *passkeyPage) error {
	if p.Origin = passkeyOrigin(req); p.Origin == "" || !req.Me.Own {
		return web.NotFound()
	}
	p.Title, p.MaxNameLength = req.Text("passkey.title"), wire.MaxPasskeyNameLength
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
		return req.Confirm("/me", req.Text("passkey.added", "name", p.Name))
	case kind == mail.Invalid:
		p.Error = "name"
	case kind == mail.Exists:
		p.Error = "exists"
	case kind == mail.Limit:
		p.Error = "many"
	case kind == mail.Denied && mail.CodeOf(err) != mail.CodeLoginNotRecent:
		p.Error, p.ErrorDetail = "refused", err.Error()
	default:
		return err
	}
	return renderPasskeyForm(req, wire.StatusOf(kind), p)
}

func removePasskey(req *web.Request) error {
	return req.ConfirmRemoval("/me", req.Text("passkey.removed"), req.API.RemovePasskey(req.Ctx, req.Form("id")))
}
