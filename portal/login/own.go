package login

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/boombuler/barcode/qr"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// ownPages registers the pages for the user's own credentials and sessions.
func ownPages(s *web.Site) {
	own := func(pattern string, p web.Handler) {
		s.Mux.HandleFunc(pattern, s.RequireLogin(func(v *web.Request) error {
			if v.Me.Role == "customer" || v.Me.Role == "reader" {
				v.Base = "/my" // for the menu
			}
			return p(v)
		}))
	}
	own("GET /me", ownPage)
	own("POST /me/password", changePassword)
	own("POST /me/sessions", endSessions)
	own("GET /me/factor", factorPage)
	own("POST /me/factor", setFactor)
	own("POST /me/factor/remove", removeFactor)
	own("GET /me/passkey", passkeyPage)
	own("POST /me/passkey/ask", newPasskey)
	own("POST /me/passkey", addPasskey)
	own("POST /me/passkey/remove", removePasskey)
}

type mePage struct {
	web.Frame
	Sessions []wire.SessionInfo
	Passkeys []wire.Passkey
	Origin   string // where passkeys are good; empty: nowhere
	NoOld    bool   // he came by a letter, and need not know the old password

	Old, New, Code string // what is wrong with these fields
}

// mostSessions that a page shows; there are at most fifty of one person.
const mostSessions = 50

func ownPage(v *web.Request) error { return showOwn(v, http.StatusOK, &mePage{}) }

func showOwn(v *web.Request, status int, p *mePage) error {
	p.Title = v.Text("me.title")
	if v.Me.Session != "" {
		for one, err := range v.API.OwnSessions(v.Ctx) {
			if err != nil {
				return err
			}
			if len(p.Sessions) == mostSessions {
				break
			}
			p.Sessions = append(p.Sessions, one)
		}
	}
	slices.SortFunc(p.Sessions, func(a, b wire.SessionInfo) int { return b.Since.Compare(a.Since) })
	if v.Me.Own {
		p.Origin = passkeyOrigin(v)
		for one, err := range v.API.OwnPasskeys(v.Ctx) {
			if err != nil {
				return err
			}
			p.Passkeys = append(p.Passkeys, one)
		}
	}
	p.NoOld = v.Me.Letter && v.HasRecentLogin()
	return v.RenderStatus("me", status, p)
}

func changePassword(v *web.Request) error {
	p, old, next := &mePage{}, v.HTTP.PostFormValue("old"), v.HTTP.PostFormValue("new")
	if next != v.HTTP.PostFormValue("again") {
		p.New = v.Text("me.password-differs")
		return showOwn(v, http.StatusUnprocessableEntity, p)
	}
	var err error
	if v.Me.Role == "customer" {
		if next == "" { // one would be made up
			next = " "
		}
		_, err = v.API.SetPassword(v.Ctx, v.Me.Account, "", wire.SetPassword{Old: old, Password: next})
	} else {
		err = v.API.ChangePassword(v.Ctx, wire.OwnPassword{Old: old, New: next})
	}
	switch kind := mail.KindOf(err); {
	case err == nil:
	case kind == mail.Invalid && strings.Contains(err.Error(), wire.WrongOld):
		p.Old = v.Text("me.password-old-wrong")
	case kind == mail.Invalid:
		p.New = v.Text("me.password-weak", "count", leastPassword(v))
	case kind == mail.Limit:
		p.Old = v.Text("login.limit")
	default:
		return err
	}
	if err != nil {
		return showOwn(v, wire.StatusOf(mail.KindOf(err)), p)
	}
	// All sessions have ended, this one too; he has just shown who he is.
	in, err := v.API.LogIn(v.Ctx, wire.LogIn{Name: web.NameOf(v.Me.Name), Password: next})
	v.SetNote(web.Note{Kind: "ok", Text: v.Text("me.password-changed")})
	if err != nil {
		v.SetCookie(web.SessionCookie, "", 0)
		return v.Redirect("/login?next=/me")
	}
	if in.Link != "" {
		v.SetCookie(web.SessionCookie, "", 0)
		v.SetCookie(web.PendingLoginCookie, in.Link, codeTime)
		return v.Redirect("/login/code?next=/me")
	}
	v.SetCookie(web.SessionCookie, in.Token, time.Until(in.Until))
	return v.Redirect("/me")
}

// leastPassword is how many characters a password of his must have.
func leastPassword(v *web.Request) int {
	if v.Me.Role == "customer" {
		return wire.LeastPassword
	}
	return wire.LeastOwnPassword
}

func endSessions(v *web.Request) error {
	err := v.API.EndOwnSessions(v.Ctx, v.Form("id"))
	if err != nil && mail.KindOf(err) != mail.NotFound { // it has ended by itself
		return err
	}
	if v.Form("id") == v.Me.Session && v.Me.Session != "" {
		v.SetCookie(web.SessionCookie, "", 0)
		return v.Redirect("/login")
	}
	return v.RedirectWithNote("/me", web.Note{Kind: "ok", Text: v.Text("me.ended")})
}

type ownFactorPage struct {
	web.Frame
	Secret, Groups string
	Picture        string // of the QR code: the path of an SVG
	Size           int
	Wrong          bool
	Codes          []string // spare ones, shown this once
}

func factorPage(v *web.Request) error {
	if v.Me.Factor {
		return v.Redirect("/me")
	}
	return v.RequireRecentLogin(func(v *web.Request) error {
		f, err := v.API.NewFactor(v.Ctx)
		if err != nil {
			return err
		}
		return showFactor(v, http.StatusOK, &ownFactorPage{Secret: f.Secret})
	})
}

// showFactor draws the code for a telephone. The secret stands in the page because the telephone needs
// it; nothing is kept of it before a code has shown that it has arrived.
func showFactor(v *web.Request, status int, p *ownFactorPage) error {
	p.Title = v.Text("factor.title")
	if len(p.Codes) == 0 {
		var err error
		if p.Picture, p.Size, err = drawn(wire.FactorURL(v.Site.Settings().Name, web.NameOf(v.Me.Name), p.Secret)); err != nil {
			return err
		}
		p.Groups = inGroups(p.Secret, 4)
	}
	return v.RenderStatus("factor", status, p)
}

func setFactor(v *web.Request) error {
	p := &ownFactorPage{Secret: v.Form("secret")}
	got, err := v.API.PutFactor(v.Ctx, wire.PutFactor{Secret: p.Secret, Code: v.Form("code")})
	switch mail.KindOf(err) {
	case mail.Invalid:
		p.Wrong = true
		return showFactor(v, http.StatusUnprocessableEntity, p)
	case mail.Exists: // the page was sent twice
		return v.Redirect("/me")
	}
	if err != nil {
		return err
	}
	for _, code := range got.Codes {
		p.Codes = append(p.Codes, inGroups(code, 5))
	}
	v.Me.Need = false
	return showFactor(v, http.StatusOK, p)
}

func removeFactor(v *web.Request) error {
	err := v.API.RemoveFactor(v.Ctx, v.Form("code"))
	switch kind := mail.KindOf(err); {
	case err == nil || kind == mail.NotFound:
		return v.RedirectWithNote("/me", web.Note{Kind: "ok", Text: v.Text("me.factor-removed")})
	case kind == mail.Denied:
		return showOwn(v, http.StatusUnprocessableEntity, &mePage{Code: v.Text("code.wrong")})
	case kind == mail.Limit && codeLimit(err) == "limit":
		return showOwn(v, http.StatusTooManyRequests, &mePage{Code: v.Text("code.limit")})
	case kind == mail.Limit:
		return showOwn(v, http.StatusTooManyRequests, &mePage{Code: v.Text("code.throttled")})
	}
	return err
}

// inGroups makes a long word one that people can copy.
func inGroups(s string, n int) string {
	var out strings.Builder
	for i, r := range s {
		if i > 0 && i%n == 0 {
			out.WriteByte(' ')
		}
		out.WriteRune(r)
	}
	return out.String()
}

// quiet is the white around a QR code, in modules: ISO/IEC 18004 asks for four.
const quiet = 4

// drawn is a QR code as the path of an SVG, and its width: a row of dark modules is one stroke.
func drawn(text string) (path string, size int, err error) {
	if !utf8.ValidString(text) {
		return "", 0, fmt.Errorf("cannot render %q as a QR code", text)
	}
	code, err := qr.Encode(text, qr.M, qr.Auto)
	if err != nil {
		return "", 0, err
	}
	var out strings.Builder
	box := code.Bounds()
	dark := func(x, y int) bool {
		if x == box.Max.X {
			return false
		}
		r, _, _, _ := code.At(x, y).RGBA()
		return r == 0
	}
	for y := box.Min.Y; y < box.Max.Y; y++ {
		for x := box.Min.X; x < box.Max.X; x++ {
			from := x
			for dark(x, y) {
				x++
			}
			if x > from {
				fmt.Fprintf(&out, "M%d %dh%dv1h-%dz", from+quiet, y+quiet, x-from, x-from)
			}
		}
	}
	return out.String(), box.Dx() + 2*quiet, nil
}
