package login

import (
	"cmp"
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

// registerProfile registers the pages for the user's own credentials and sessions.
func registerProfile(s *web.Site) {
	handle := func(pattern string, h web.Handler) {
		s.Mux.HandleFunc(pattern, s.RequireLogin(func(req *web.Request) error {
			if req.HasAccountPassword() || req.Me.Role == "reader" {
				req.Base = "/my" // for the menu
			}
			return h(req)
		}))
	}
	handle("GET /me", showProfile)
	handle("POST /me/password", changePassword)
	handle("POST /me/sessions", endSessions)
	handle("GET /me/factor", web.RequireRecentLogin(showTOTPSetup))
	handle("POST /me/factor", enableTOTP)
	handle("POST /me/factor/remove", disableTOTP)
	handle("GET /me/passkey", web.RequireRecentLogin(showPasskeyForm))
	handle("POST /me/passkey/ask", passkeyCreationOptions)
	handle("POST /me/passkey", addPasskey)
	handle("POST /me/passkey/remove", removePasskey)
}

// profilePage is the template data of /me, which shows the user's own credentials and sessions.
type profilePage struct {
	web.Frame
	Sessions        []wire.SessionInfo
	Passkeys        []wire.Passkey
	Origin          string // origin for which passkeys are valid; empty if they are unavailable
	SkipOldPassword bool   // the user recently logged in by emailed link

	Inbox wire.InboxLinkList // the links that a new password ends

	OldPasswordError, NewPasswordError, CodeError string // error messages shown next to the form fields
}

// maxSessions limits the sessions shown on the profile page. A user has at most 50.
const maxSessions = 50

func showProfile(req *web.Request) error { return renderProfile(req, http.StatusOK, &profilePage{}) }

func renderProfile(req *web.Request, status int, p *profilePage) error {
	p.Title = req.Text("profile.title")
	if req.Me.Session != "" {
		for item, err := range req.API.OwnSessions(req.Ctx) {
			if err != nil {
				return err
			}
			if len(p.Sessions) == maxSessions {
				break
			}
			p.Sessions = append(p.Sessions, item)
		}
	}
	slices.SortFunc(p.Sessions, func(a, b wire.SessionInfo) int { return b.Since.Compare(a.Since) })
	if req.Me.Own {
		p.Origin = passkeyOrigin(req)
		for item, err := range req.API.OwnPasskeys(req.Ctx) {
			if err != nil {
				return err
			}
			p.Passkeys = append(p.Passkeys, item)
		}
	}
	if req.Me.Role == "customer" {
		p.Inbox, _ = req.API.InboxLinks(req.Ctx, req.Login()) // the confirmation counts them too
	}
	p.SkipOldPassword = req.Me.Letter && req.HasRecentLogin()
	return req.RenderStatus("profile", status, p)
}

func changePassword(req *web.Request) error {
	p, oldPassword, newPassword := &profilePage{}, req.HTTP.PostFormValue("old"), req.HTTP.PostFormValue("new")
	if newPassword != req.HTTP.PostFormValue("again") {
		p.NewPasswordError = req.Text("profile.password-differs")
		return renderProfile(req, http.StatusUnprocessableEntity, p)
	}
	var changed wire.NewPassword
	var err error
	if req.HasAccountPassword() {
		if newPassword == "" { // the API would generate a password if it were empty
			newPassword = " "
		}
		changed, err = req.API.SetPassword(req.Ctx, req.Me.Account, "", wire.SetPassword{Old: oldPassword, Password: newPassword})
	} else {
		err = req.API.ChangePassword(req.Ctx, wire.OwnPassword{Old: oldPassword, New: newPassword})
	}
	switch kind := mail.KindOf(err); {
	case err == nil:
	case mail.CodeOf(err) == mail.CodeWrongCurrentPassword:
		p.OldPasswordError = req.CodeText(mail.CodeWrongCurrentPassword)
	case kind == mail.Invalid:
		p.NewPasswordError = req.Text("profile.password-weak", "count", minPasswordLength(req))
	case kind == mail.Limit:
		p.OldPasswordError = req.Text("login.limit")
	default:
		return err
	}
	if err != nil {
		return renderProfile(req, wire.StatusOf(mail.KindOf(err)), p)
	}
	// The change ended all sessions, including this one. The user has just authenticated, so log them in again.
	result, err := req.API.LogIn(req.Ctx, wire.LogIn{Name: web.DisplayName(req.Me.Name), Password: newPassword})
	req.SetNote(req.SuccessNote(req.Text("profile.password-changed"), changed.WarningCodes))
	if err != nil {
		req.SetCookie(web.SessionCookie, "", 0)
		return req.Redirect("/login?next=/me")
	}
	if result.Link != "" {
		req.SetCookie(web.SessionCookie, "", 0)
		req.SetCookie(web.PendingLoginCookie, result.Link, codeCookieTTL)
		return req.Redirect("/login/code?next=/me")
	}
	req.SetCookie(web.SessionCookie, result.Token, time.Until(result.Until))
	return req.Redirect("/me")
}

// minPasswordLength returns the minimum password length for the user's role, in characters.
func minPasswordLength(req *web.Request) int {
	if req.HasAccountPassword() {
		return wire.MinPasswordLength
	}
	return wire.MinStaffPasswordLength
}

func endSessions(req *web.Request) error {
	err := req.API.EndOwnSessions(req.Ctx, req.Form("id"))
	if err == nil && req.Form("id") == req.Me.Session && req.Me.Session != "" {
		req.SetCookie(web.SessionCookie, "", 0)
		return req.Redirect("/login")
	}
	return req.ConfirmRemoval("/me", req.Text("profile.ended"), err)
}

// totpPage is the template data of the two-factor authentication setup page.
type totpPage struct {
	web.Frame
	Secret, Groups string
	QRPath         string // the QR code as an SVG path
	Size           int
	Invalid        bool
	Codes          []string // recovery codes, shown only once
}

func showTOTPSetup(req *web.Request) error {
	if req.Me.Factor {
		return req.Redirect("/me")
	}
	f, err := req.API.NewTOTPSecret(req.Ctx)
	if err != nil {
		return err
	}
	return renderTOTPSetup(req, http.StatusOK, &totpPage{Secret: f.Secret})
}

// renderTOTPSetup shows the QR code for an authenticator app, or the recovery codes once setup is complete. The
// page contains the secret because the app needs it. The secret is not stored until a valid code proves that the
// app has it.
func renderTOTPSetup(req *web.Request, status int, p *totpPage) error {
	p.Title = req.Text("two-factor.title")
	if len(p.Codes) == 0 {
		var err error
		if p.QRPath, p.Size, err = qrCodeSVG(wire.TOTPURL(req.Site.Settings().Name, cmp.Or(string(req.Me.Address), web.DisplayName(req.Me.Name)), p.Secret)); err != nil {
			return err
		}
		p.Groups = groupChars(p.Secret, 4)
	}
	return req.RenderStatus("two-factor", status, p)
}

func enableTOTP(req *web.Request) error {
	p := &totpPage{Secret: req.Form("secret")}
	recovery, err := req.API.Enable2FA(req.Ctx, wire.Enable2FA{Secret: p.Secret, Code: req.Form("code")})
	switch mail.KindOf(err) {
	case mail.Invalid:
		p.Invalid = true
		return renderTOTPSetup(req, http.StatusUnprocessableEntity, p)
	case mail.Exists: // the form was submitted twice
		return req.Redirect("/me")
	}
	if err != nil {
		return err
	}
	for _, code := range recovery.Codes {
		p.Codes = append(p.Codes, groupChars(code, 5))
	}
	req.Me.Need = false
	return renderTOTPSetup(req, http.StatusOK, p)
}

func disableTOTP(req *web.Request) error {
	err := req.API.Disable2FA(req.Ctx, req.Form("code"))
	switch kind := mail.KindOf(err); {
	case err == nil || kind == mail.NotFound:
		return req.Confirm("/me", req.Text("profile.factor-removed"))
	case kind == mail.Denied:
		return renderProfile(req, http.StatusUnprocessableEntity, &profilePage{CodeError: req.Text("code.wrong")})
	case mail.CodeOf(err) == mail.CodeTooManyWrongCodes:
		return renderProfile(req, http.StatusTooManyRequests, &profilePage{CodeError: req.CodeText(mail.CodeTooManyWrongCodes)})
	case kind == mail.Limit:
		return renderProfile(req, http.StatusTooManyRequests, &profilePage{CodeError: req.Text("code.throttled")})
	}
	return err
}

// groupChars inserts a space after every n characters, to make s easier to copy by hand.
func groupChars(s string, n int) string {
	var out strings.Builder
	for i, r := range s {
		if i > 0 && i%n == 0 {
			out.WriteByte(' ')
		}
		out.WriteRune(r)
	}
	return out.String()
}

// qrQuietZone is the width of the margin around a QR code, in modules. ISO/IEC 18004 requires four.
const qrQuietZone = 4

// qrCodeSVG encodes text as a QR code and returns its SVG path and its width in modules. Each horizontal run of
// dark modules is one rectangle.
func qrCodeSVG(text string) (path string, size int, err error) {
	if !utf8.ValidString(text) {
		return "", 0, fmt.Errorf("cannot render %q as a QR code", text)
	}
	code, err := qr.Encode(text, qr.M, qr.Auto)
	if err != nil {
		return "", 0, err
	}
	var out strings.Builder
	bounds := code.Bounds()
	isDark := func(x, y int) bool {
		if x == bounds.Max.X {
			return false
		}
		r, _, _, _ := code.At(x, y).RGBA()
		return r == 0
	}
	for y := bounds.Min.Y; y < bounds.Max.Y; y++ {
		for x := bounds.Min.X; x < bounds.Max.X; x++ {
			start := x
			for isDark(x, y) {
				x++
			}
			if x > start {
				fmt.Fprintf(&out, "M%d %dh%dv1h-%dz", start+qrQuietZone, y+qrQuietZone, x-start, x-start)
			}
		}
	}
	return out.String(), bounds.Dx() + 2*qrQuietZone, nil
}
