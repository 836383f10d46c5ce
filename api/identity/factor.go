package identity

import (
	"cmp"
	"context"
	"crypto/sha256"
	"strings"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// Codes are those of a second factor.
type Codes interface {
	NewTOTPSecret() credentials.Cleartext
	NewRecoveryCodes() []string
	// TOTPStep says for which step of time a code is right; 0: for none near now.
	TOTPStep(secret credentials.Cleartext, code string, now time.Time) uint64
}

// FactorOf is the second factor of somebody; nil: he has none.
func FactorOf(rows users.Reader, who users.Principal, of mail.Time) (*users.TOTP, error) {
	f, err := rows.TOTP(who)
	if f != nil && f.OwnerCreated != of {
		return nil, err
	}
	return f, err
}

// prove checks a second-factor code. A wrong code also counts as a wrong password.
func (h *SessionHandler) prove(ctx context.Context, e *users.StartSession, f *users.TOTP, code string) error {
	login := cmp.Or(e.Session.Principal.Account(), mail.Login(e.Session.Principal))
	return h.Gate.CheckCode(ctx, login, endpoint.FromOf(ctx), func() error { return h.checkCode(ctx, e, f, code) })
}

// checkCode counts the attempt for the user on all nodes, and then compares the code.
func (h *SessionHandler) checkCode(ctx context.Context, e *users.StartSession, f *users.TOTP, code string) error {
	if err := command.Do(ctx, h.People, users.CountTOTPAttempt{Principal: e.Session.Principal}); err != nil {
		return err
	}
	if e.TOTPStep = h.Gate.TOTPStep(f.Secret, code, h.Node.Now().Std()); e.TOTPStep > f.LastStep {
		return nil
	}
	if e.TOTPStep != 0 {
		return mail.Fail(mail.Denied, "this code was already used; wait for the next one")
	}
	spare := spareOf(code)
	for _, d := range f.RecoveryCodes {
		if d == spare {
			e.RecoveryCode = spare
			return nil
		}
	}
	return mail.Fail(mail.Denied, "incorrect code; your authenticator app shows a new one every 30 seconds")
}

func spareOf(code string) users.Digest {
	return sha256.Sum256([]byte(strings.ToLower(strings.Join(strings.FieldsFunc(code, func(r rune) bool { return r == ' ' || r == '-' || r == '\t' }), ""))))
}

func (h *SessionHandler) newFactor(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.Factor], error) {
	one, err := ownFactor(ctx)
	if err != nil {
		return nil, err
	}
	secret := string(h.Gate.NewTOTPSecret())
	_, name, _ := strings.Cut(string(one.Principal), "/")
	return &endpoint.Response[wire.Factor]{Body: wire.Factor{Secret: secret, URL: wire.FactorURL(h.Hostname, name, secret)}}, nil
}

// ownFactor is the session of somebody who may have a second factor.
func ownFactor(ctx context.Context) (*users.Session, error) {
	one, err := own(ctx)
	if err == nil && one.Principal.User() == "" && one.Principal.Account() == "" {
		err = mail.Fail(mail.Invalid, "two-factor authentication is available only to users who log in with a password")
	}
	return one, err
}

func (h *SessionHandler) putFactor(ctx context.Context, in *struct{ Body wire.PutFactor }) (*endpoint.Response[wire.SpareCodes], error) {
	one, err := ownFactor(ctx)
	if err != nil {
		return nil, err
	}
	if f, err := FactorOf(h.People.Users(), one.Principal, one.OwnerCreated); err != nil || f != nil {
		return nil, cmp.Or(err, error(mail.Fail(mail.Exists, "two-factor authentication is already enabled; disable it first")))
	}
	secret := credentials.Cleartext(in.Body.Secret)
	step := h.Gate.TOTPStep(secret, in.Body.Code, h.Node.Now().Std())
	if step == 0 {
		return nil, mail.Fail(mail.Invalid, "incorrect code; check your phone's clock and enter the current code")
	}
	c := users.PutTOTP{Principal: one.Principal, Secret: secret, Step: step, OwnerCreated: one.OwnerCreated, By: string(one.Principal)}
	codes := h.Gate.NewRecoveryCodes()
	for _, code := range codes {
		c.RecoveryCodes = append(c.RecoveryCodes, spareOf(code))
	}
	return &endpoint.Response[wire.SpareCodes]{Body: wire.SpareCodes{Codes: codes}}, command.Do(ctx, h.People, c)
}

func (h *SessionHandler) removeFactor(ctx context.Context, in *struct {
	Code string `query:"code" required:"true"`
}) (*struct{}, error) {
	one, err := ownFactor(ctx)
	if err != nil {
		return nil, err
	}
	f, err := FactorOf(h.People.Users(), one.Principal, one.OwnerCreated)
	if err == nil && f == nil {
		err = mail.Fail(mail.NotFound, "two-factor authentication is not enabled")
	}
	if err != nil {
		return nil, err
	}
	if err := h.prove(ctx, &users.StartSession{Session: users.Session{Principal: one.Principal}}, f, in.Code); err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.People, users.PutTOTP{Principal: one.Principal, By: string(one.Principal)})
}
