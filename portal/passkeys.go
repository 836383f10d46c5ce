package portal

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Passkeys need a script: portal.js asks the browser for one, and fills its answer into a form. The forms
// show only where that works.

// passkeyOrigin is where passkeys are good; empty: nowhere.
func (v *visit) passkeyOrigin() string {
	origin, _ := wire.PasskeySite(v.s.set.Load().URL)
	return origin
}

// tellScript answers a script of the page.
func (v *visit) tellScript(what any, err error) error {
	if err != nil {
		return err
	}
	v.w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(v.w).Encode(what)
}

// bytes is a value of a form that a script has filled in.
func (v *visit) bytes(name string) []byte {
	b, _ := base64.StdEncoding.DecodeString(v.form(name)) // the call refuses what is no answer
	return b
}

func askPasskey(v *visit) error {
	q, err := v.api.AskPasskey(v.ctx)
	return v.tellScript(q, err)
}

func byPasskey(v *visit) error {
	p := &loginPage{Next: local(v.form("next"))}
	in, err := v.api.LogIn(v.ctx, wire.LogIn{Passkey: &wire.PasskeyAnswer{ID: v.bytes("id"), ClientData: v.bytes("client_data"),
		Authenticator: v.bytes("authenticator_data"), Signature: v.bytes("signature"), User: v.bytes("user")}})
	switch {
	case err == nil:
		return v.enter(in, p.Next)
	case mail.KindOf(err) == mail.Denied && !isDisabled(err):
		p.Wrong, p.Says = "passkey", err.Error()
		return v.showLogIn(http.StatusForbidden, p)
	}
	return v.refused(p, err)
}

type passkeyForm struct {
	Frame
	Origin string
	Name   string
	Most   int    // letters of a name
	Wrong  string // "name", "exists", "many", "refused"
	Says   string // in the API's words, where they help
}

func passkeyPage(v *visit) error {
	return v.recently(func(v *visit) error { return v.showPasskey(http.StatusOK, &passkeyForm{}) })
}

func (v *visit) showPasskey(status int, p *passkeyForm) error {
	if p.Origin = v.passkeyOrigin(); p.Origin == "" || !v.me.Own {
		return noPage()
	}
	p.Title, p.Most = v.say("passkey.title"), wire.MostPasskeyName
	return v.showAs("passkey", status, p)
}

func newPasskey(v *visit) error {
	q, err := v.api.NewPasskey(v.ctx)
	return v.tellScript(q, err)
}

func addPasskey(v *visit) error {
	p := &passkeyForm{Name: v.form("name")}
	err := v.api.PutPasskey(v.ctx, wire.PutPasskey{Name: p.Name, ClientData: v.bytes("client_data"), Authenticator: v.bytes("authenticator_data"), Key: v.bytes("public_key")})
	kind := mail.KindOf(err)
	switch {
	case err == nil:
		return v.did("/me", Note{Kind: "ok", Text: v.say("passkey.added", "name", p.Name)})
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
	return v.showPasskey(wire.StatusOf(kind), p)
}

func removePasskey(v *visit) error {
	if err := v.api.RemovePasskey(v.ctx, v.form("id")); err != nil && mail.KindOf(err) != mail.NotFound { // the page was sent twice
		return err
	}
	return v.did("/me", Note{Kind: "ok", Text: v.say("passkey.removed")})
}
