package portal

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
)

// ownPages are what somebody sets about himself, and who else may log in.
func (s *Server) ownPages() {
	own := func(pattern string, p page) {
		s.mux.HandleFunc(pattern, s.known(func(v *visit) error {
			if v.me.Role == "customer" || v.me.Role == "reader" {
				v.base = "/my" // for the menu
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
	s.peoplePages()
}

type mePage struct {
	Frame
	Sessions []wire.SessionInfo
	Passkeys []wire.Passkey
	Origin   string // where passkeys are good; empty: nowhere
	NoOld    bool   // he came by a letter, and need not know the old password

	Old, New, Code string // what is wrong with these fields
}

// mostSessions that a page shows; there are at most fifty of one person.
const mostSessions = 50

func ownPage(v *visit) error { return v.showOwn(http.StatusOK, &mePage{}) }

func (v *visit) showOwn(status int, p *mePage) error {
	p.Title = v.say("me.title")
	if v.me.Session != "" {
		for one, err := range v.api.OwnSessions(v.ctx) {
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
	if v.me.Own {
		p.Origin = v.passkeyOrigin()
		for one, err := range v.api.OwnPasskeys(v.ctx) {
			if err != nil {
				return err
			}
			p.Passkeys = append(p.Passkeys, one)
		}
	}
	p.NoOld = v.me.Letter && v.isRecent()
	return v.showAs("me", status, p)
}

// formTime is how long a login must still be recent when a form is shown, to leave time to fill it in.
const formTime = 5 * time.Minute

func (v *visit) isRecent() bool { return time.Until(v.me.RecentUntil) > formTime }

// recently asks for the password again before a page whose form needs a new log-in.
func (v *visit) recently(p page) error {
	if v.me.Session != "" && !v.isRecent() {
		v.toLogIn("again")
		return nil
	}
	return p(v)
}

func changePassword(v *visit) error {
	p, old, next := &mePage{}, v.r.PostFormValue("old"), v.r.PostFormValue("new")
	if next != v.r.PostFormValue("again") {
		p.New = v.say("me.password-differs")
		return v.showOwn(http.StatusUnprocessableEntity, p)
	}
	var err error
	if v.me.Role == "customer" {
		if next == "" { // one would be made up
			next = " "
		}
		_, err = v.api.SetPassword(v.ctx, v.me.Account, "", wire.SetPassword{Old: old, Password: next})
	} else {
		err = v.api.ChangePassword(v.ctx, wire.OwnPassword{Old: old, New: next})
	}
	switch kind := mail.KindOf(err); {
	case err == nil:
	case kind == mail.Invalid && strings.Contains(err.Error(), wire.WrongOld):
		p.Old = v.say("me.password-old-wrong")
	case kind == mail.Invalid:
		p.New = v.say("me.password-weak", "count", v.leastPassword())
	case kind == mail.Limit:
		p.Old = v.say("login.limit")
	default:
		return err
	}
	if err != nil {
		return v.showOwn(wire.StatusOf(mail.KindOf(err)), p)
	}
	// All sessions have ended, this one too; he has just shown who he is.
	in, err := v.api.LogIn(v.ctx, wire.LogIn{Name: nameOf(v.me.Name), Password: next})
	v.setNote(Note{Kind: "ok", Text: v.say("me.password-changed")})
	if err != nil {
		v.setCookie(sessionCookie, "", 0)
		return v.goTo("/login?next=/me")
	}
	if in.Link != "" {
		v.setCookie(sessionCookie, "", 0)
		v.setCookie(halfCookie, in.Link, codeTime)
		return v.goTo("/login/code?next=/me")
	}
	v.setCookie(sessionCookie, in.Token, time.Until(in.Until))
	return v.goTo("/me")
}

// leastPassword is how many characters a password of his must have.
func (v *visit) leastPassword() int {
	if v.me.Role == "customer" {
		return wire.LeastPassword
	}
	return wire.LeastOwnPassword
}

func endSessions(v *visit) error {
	err := v.api.EndOwnSessions(v.ctx, v.form("id"))
	if err != nil && mail.KindOf(err) != mail.NotFound { // it has ended by itself
		return err
	}
	if v.form("id") == v.me.Session && v.me.Session != "" {
		v.setCookie(sessionCookie, "", 0)
		return v.goTo("/login")
	}
	return v.did("/me", Note{Kind: "ok", Text: v.say("me.ended")})
}

type ownFactorPage struct {
	Frame
	Secret, Groups string
	Picture        string // of the QR code: the path of an SVG
	Size           int
	Wrong          bool
	Codes          []string // spare ones, shown this once
}

func factorPage(v *visit) error {
	if v.me.Factor {
		return v.goTo("/me")
	}
	return v.recently(func(v *visit) error {
		f, err := v.api.NewFactor(v.ctx)
		if err != nil {
			return err
		}
		return v.showFactor(http.StatusOK, &ownFactorPage{Secret: f.Secret})
	})
}

// showFactor draws the code for a telephone. The secret stands in the page because the telephone needs
// it; nothing is kept of it before a code has shown that it has arrived.
func (v *visit) showFactor(status int, p *ownFactorPage) error {
	p.Title = v.say("factor.title")
	if len(p.Codes) == 0 {
		var err error
		if p.Picture, p.Size, err = drawn(wire.FactorURL(v.s.set.Load().Name, nameOf(v.me.Name), p.Secret)); err != nil {
			return err
		}
		p.Groups = inGroups(p.Secret, 4)
	}
	return v.showAs("factor", status, p)
}

func setFactor(v *visit) error {
	p := &ownFactorPage{Secret: v.form("secret")}
	got, err := v.api.PutFactor(v.ctx, wire.PutFactor{Secret: p.Secret, Code: v.form("code")})
	switch mail.KindOf(err) {
	case mail.Invalid:
		p.Wrong = true
		return v.showFactor(http.StatusUnprocessableEntity, p)
	case mail.Exists: // the page was sent twice
		return v.goTo("/me")
	}
	if err != nil {
		return err
	}
	for _, code := range got.Codes {
		p.Codes = append(p.Codes, inGroups(code, 5))
	}
	v.me.Need = false
	return v.showFactor(http.StatusOK, p)
}

func removeFactor(v *visit) error {
	err := v.api.RemoveFactor(v.ctx, v.form("code"))
	switch kind := mail.KindOf(err); {
	case err == nil || kind == mail.NotFound:
		return v.did("/me", Note{Kind: "ok", Text: v.say("me.factor-removed")})
	case kind == mail.Denied:
		return v.showOwn(http.StatusUnprocessableEntity, &mePage{Code: v.say("code.wrong")})
	case kind == mail.Limit && codeLimit(err) == "limit":
		return v.showOwn(http.StatusTooManyRequests, &mePage{Code: v.say("code.limit")})
	case kind == mail.Limit:
		return v.showOwn(http.StatusTooManyRequests, &mePage{Code: v.say("code.throttled")})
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
