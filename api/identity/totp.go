package identity

import (
	"cmp"
	"context"
	"crypto/sha256"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// TOTPProvider generates the secrets and verifies the codes for two-factor authentication.
type TOTPProvider interface {
	NewTOTPSecret() credentials.Cleartext
	NewRecoveryCodes() []string
	// TOTPStep returns the TOTP time step for which code is valid, or 0 if it matches no step close to now.
	TOTPStep(secret credentials.Cleartext, code string, now time.Time) uint64
}

// LookupTOTP returns a principal's two-factor record, or nil if there is none. It ignores the record of a former
// account or user with the same name.
func LookupTOTP(reader users.Reader, principal users.Principal, ownerCreated mail.Time) (*users.TOTP, error) {
	totp, err := reader.TOTP(principal)
	if totp != nil && totp.OwnerCreated != ownerCreated {
		return nil, err
	}
	return totp, err
}

// verifyTOTP checks a second-factor code. A wrong code also counts as a wrong password.
func (h *SessionHandler) verifyTOTP(ctx context.Context, start *users.StartSession, totp *users.TOTP, code string) error {
	login := cmp.Or(start.Session.Principal.Account(), mail.Login(start.Session.Principal))
	return h.Auth.CheckCode(ctx, login, endpoint.ClientAddr(ctx), func() error { return h.checkCode(ctx, start, totp, code) })
}

// checkCode counts the attempt for the user on all nodes, and then compares the code.
func (h *SessionHandler) checkCode(ctx context.Context, start *users.StartSession, totp *users.TOTP, code string) error {
	if err := command.Do(ctx, h.Store, users.CountTOTPAttempt{Principal: start.Session.Principal}); err != nil {
		return err
	}
	if start.TOTPStep = h.Auth.TOTPStep(totp.Secret, code, h.Node.Now().Std()); start.TOTPStep > totp.LastStep {
		return nil
	}
	if start.TOTPStep != 0 {
		return mail.Fail(mail.Denied, "this code was already used; wait for the next one")
	}
	digest := recoveryCodeDigest(code)
	if slices.Contains(totp.RecoveryCodes, digest) {
		start.RecoveryCode = digest
		return nil
	}
	return mail.Fail(mail.Denied, "incorrect code; your authenticator app shows a new one every 30 seconds")
}

func recoveryCodeDigest(code string) users.Digest {
	return sha256.Sum256([]byte(strings.ToLower(strings.Join(strings.FieldsFunc(code, func(r rune) bool { return r == ' ' || r == '-' || r == '\t' }), ""))))
}

func (h *SessionHandler) newTOTP(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.TOTPSecret], error) {
	session, err := sessionForTOTP(ctx)
	if err != nil {
		return nil, err
	}
	secret := string(h.Auth.NewTOTPSecret())
	return endpoint.Respond(wire.TOTPSecret{Secret: secret, URL: wire.TOTPURL(h.Hostname, userName(ctx, session), secret)}), nil
}

// userName returns the name with which the caller logs in, for authenticator apps and passkeys to show.
func userName(ctx context.Context, session *users.Session) string {
	_, name, _ := strings.Cut(string(session.Principal), "/")
	return cmp.Or(string(endpoint.CallerOf(ctx).Mailbox), name)
}

// sessionForTOTP returns the caller's session, or an error if the caller cannot use two-factor authentication.
func sessionForTOTP(ctx context.Context) (*users.Session, error) {
	session, err := callerSession(ctx)
	if err == nil && session.Principal.User() == "" && session.Principal.Account() == "" {
		err = mail.Fail(mail.Invalid, "two-factor authentication is available only to users who log in with a password")
	}
	return session, err
}

func (h *SessionHandler) enableTOTP(ctx context.Context, in *struct{ Body wire.Enable2FA }) (*endpoint.Response[wire.RecoveryCodes], error) {
	session, err := sessionForTOTP(ctx)
	if err != nil {
		return nil, err
	}
	if totp, err := LookupTOTP(h.Store.Users(), session.Principal, session.OwnerCreated); err != nil || totp != nil {
		return nil, cmp.Or(err, error(mail.Fail(mail.Exists, "two-factor authentication is already enabled; disable it first")))
	}
	secret := credentials.Cleartext(in.Body.Secret)
	step := h.Auth.TOTPStep(secret, in.Body.Code, h.Node.Now().Std())
	if step == 0 {
		return nil, mail.Fail(mail.Invalid, "incorrect code; check your phone's clock and enter the current code")
	}
	c := users.PutTOTP{Principal: session.Principal, Secret: secret, Step: step, OwnerCreated: session.OwnerCreated, By: string(session.Principal)}
	codes := h.Auth.NewRecoveryCodes()
	for _, code := range codes {
		c.RecoveryCodes = append(c.RecoveryCodes, recoveryCodeDigest(code))
	}
	return endpoint.Respond(wire.RecoveryCodes{Codes: codes}), command.Do(ctx, h.Store, c)
}

func (h *SessionHandler) disableTOTP(ctx context.Context, in *struct {
	Code string `query:"code" required:"true"`
}) (*struct{}, error) {
	session, err := sessionForTOTP(ctx)
	if err != nil {
		return nil, err
	}
	totp, err := LookupTOTP(h.Store.Users(), session.Principal, session.OwnerCreated)
	if err == nil && totp == nil {
		err = mail.Fail(mail.NotFound, "two-factor authentication is not enabled")
	}
	if err != nil {
		return nil, err
	}
	if err := h.verifyTOTP(ctx, &users.StartSession{Session: users.Session{Principal: session.Principal}}, totp, in.Code); err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.Store, users.PutTOTP{Principal: session.Principal, By: string(session.Principal)})
}
