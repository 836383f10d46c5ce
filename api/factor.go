package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"strings"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Codes are those of a second factor.
type Codes interface {
	NewFactor() credentials.Clear
	SpareCodes() []string
	// CodeStep says for which step of time a code is right; 0: for none near now.
	CodeStep(secret credentials.Clear, code string, now time.Time) uint64
}

// factorOf is the second factor of somebody; nil: he has none.
func (s *Server) factorOf(who users.Who, of mail.Time) (*users.Factor, error) {
	f, err := s.deps.People.People().Factor(who)
	if f != nil && f.Of != of {
		return nil, err
	}
	return f, err
}

// prove checks a second-factor code. A wrong code also counts as a wrong password.
func (s *Server) prove(ctx context.Context, e *users.Enter, f *users.Factor, code string) error {
	login := cmp.Or(e.Session.Who.Account(), mail.Login(e.Session.Who))
	return s.deps.Gate.CheckCode(ctx, login, fromOf(ctx), func() error { return s.checkCode(ctx, e, f, code) })
}

// checkCode counts the attempt for the user on all nodes, and then compares the code.
func (s *Server) checkCode(ctx context.Context, e *users.Enter, f *users.Factor, code string) error {
	if err := s.deps.People.TryFactor(ctx, users.Try{Who: e.Session.Who}); err != nil {
		return err
	}
	if e.Step = s.deps.Gate.CodeStep(f.Secret, code, s.now()); e.Step > f.Step {
		return nil
	}
	if e.Step != 0 {
		return mail.Fail(mail.Denied, "this code was already used; wait for the next one")
	}
	spare := spareOf(code)
	for _, d := range f.Spare {
		if d == spare {
			e.Spare = spare
			return nil
		}
	}
	return mail.Fail(mail.Denied, "incorrect code; your authenticator app shows a new one every 30 seconds")
}

func spareOf(code string) users.Digest {
	return sha256.Sum256([]byte(strings.ToLower(strings.Join(strings.FieldsFunc(code, func(r rune) bool { return r == ' ' || r == '-' || r == '\t' }), ""))))
}

func (s *Server) newFactor(ctx context.Context, _ *struct{}) (*body[wire.Factor], error) {
	one, err := ownFactor(ctx)
	if err != nil {
		return nil, err
	}
	secret := string(s.deps.Gate.NewFactor())
	_, name, _ := strings.Cut(string(one.Who), "/")
	return &body[wire.Factor]{wire.Factor{Secret: secret, URL: wire.FactorURL(s.deps.Hostname, name, secret)}}, nil
}

// ownFactor is the session of somebody who may have a second factor.
func ownFactor(ctx context.Context) (*users.Session, error) {
	one, err := own(ctx)
	if err == nil && one.Who.Person() == "" && one.Who.Account() == "" {
		err = mail.Fail(mail.Invalid, "two-factor authentication is available only to users who log in with a password")
	}
	return one, err
}

func (s *Server) putFactor(ctx context.Context, in *struct{ Body wire.PutFactor }) (*body[wire.SpareCodes], error) {
	one, err := ownFactor(ctx)
	if err != nil {
		return nil, err
	}
	if f, err := s.factorOf(one.Who, one.Of); err != nil || f != nil {
		return nil, cmp.Or(err, error(mail.Fail(mail.Exists, "two-factor authentication is already enabled; disable it first")))
	}
	secret := credentials.Clear(in.Body.Secret)
	step := s.deps.Gate.CodeStep(secret, in.Body.Code, s.now())
	if step == 0 {
		return nil, mail.Fail(mail.Invalid, "incorrect code; check your phone's clock and enter the current code")
	}
	c := users.PutFactor{Who: one.Who, Secret: secret, Step: step, Of: one.Of, By: string(one.Who)}
	codes := s.deps.Gate.SpareCodes()
	for _, code := range codes {
		c.Spare = append(c.Spare, spareOf(code))
	}
	return &body[wire.SpareCodes]{wire.SpareCodes{Codes: codes}}, s.deps.People.PutFactor(ctx, c)
}

func (s *Server) removeFactor(ctx context.Context, in *struct {
	Code string `query:"code" required:"true"`
}) (*struct{}, error) {
	one, err := ownFactor(ctx)
	if err != nil {
		return nil, err
	}
	f, err := s.factorOf(one.Who, one.Of)
	if err == nil && f == nil {
		err = mail.Fail(mail.NotFound, "two-factor authentication is not enabled")
	}
	if err != nil {
		return nil, err
	}
	if err := s.prove(ctx, &users.Enter{Session: users.Session{Who: one.Who}}, f, in.Code); err != nil {
		return nil, err
	}
	return nil, s.deps.People.PutFactor(ctx, users.PutFactor{Who: one.Who, By: string(one.Who)})
}
