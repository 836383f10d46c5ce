package users

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

func (fx *fixture) addPasskey(p User, id string) error {
	return PutPasskey{Principal: UserPrincipal(p.Name), OwnerCreated: p.Created, ID: []byte(id), PublicKey: []byte("key"), Name: "my " + id, By: "person/" + p.Name}.Apply(fx.tx, fx.now)
}

// passkeyNames returns the names of a principal's passkeys.
func (fx *fixture) passkeyNames(principal Principal) (out []string) {
	fx.t.Helper()
	var err error
	for p := range (Reader{fx.tx}).Passkeys(principal, &err) {
		out = append(out, p.Name)
	}
	fx.wantKind(err, 0)
	return out
}

func TestPasskeyNeedsNoTOTPAndCannotBeReplayed(t *testing.T) {
	fx := newFixture(t)
	marloes, pieter := fx.addUser("marloes", Operator), fx.addUser("pieter", Operator)
	fx.wantKind(PutTOTP{Principal: UserPrincipal("marloes"), Secret: "JBSWY3DPEHPK3PXP", OwnerCreated: marloes.Created}.Apply(fx.tx, fx.now), 0)
	fx.wantKind(fx.addPasskey(marloes, "phone"), 0)
	fx.wantKind(fx.addPasskey(pieter, "phone"), mail.Exists)
	logIn := func(p User, challengeTime mail.Time) (Digest, error) {
		return fx.logIn(p, func(e *StartSession) {
			e.Passkey, e.ChallengeTime, e.SignCount = PasskeyDigest([]byte("phone")), challengeTime, 3
		})
	}
	_, err := fx.logIn(marloes, nil)
	fx.wantKind(err, mail.Denied) // a TOTP code is required
	challengeTime := fx.now
	fx.advance(time.Second)
	d, err := logIn(marloes, challengeTime)
	fx.wantKind(err, 0)
	if s, err := (Reader{fx.tx}).Session(d); err != nil || !s.ViaPasskey {
		t.Errorf("%+v, %v", s, err)
	}
	_, err = logIn(marloes, challengeTime)
	fx.wantKind(err, mail.Denied)
	_, err = logIn(pieter, fx.now)
	fx.wantKind(err, mail.Denied)
	_, err = logIn(marloes, fx.now)
	fx.wantKind(err, 0)
	if p, err := (Reader{fx.tx}).Passkey(PasskeyDigest([]byte("phone"))); err != nil || p.LastUsed != fx.now || p.SignCount != 3 {
		t.Errorf("%+v, %v", p, err)
	}
	fx.wantKind(errOf(RemovePasskey{Principal: UserPrincipal("pieter"), Digest: PasskeyDigest([]byte("phone"))}.Apply(fx.tx)), mail.NotFound)
	fx.wantKind(errOf(RemovePasskey{Principal: UserPrincipal("marloes"), Digest: PasskeyDigest([]byte("phone"))}.Apply(fx.tx)), 0)
	_, err = logIn(marloes, fx.now+1)
	fx.wantKind(err, mail.Denied)
}

func errOf[T any](_ T, err error) error { return err }

func TestPasskeysAreRemovedWithTheirOwner(t *testing.T) {
	fx := newFixture(t)
	marloes := fx.addUser("marloes", Operator)
	for i := range MaxPasskeys {
		fx.wantKind(fx.addPasskey(marloes, string(rune('a'+i))), 0)
	}
	fx.wantKind(fx.addPasskey(marloes, "one more"), mail.Limit)
	fx.wantKind(Remove{Name: "marloes"}.Apply(fx.tx), 0)
	if remaining := fx.passkeyNames(""); len(remaining) > 0 {
		t.Errorf("marloes has gone, and left %q", remaining)
	}

	// A new account with the same login does not inherit passkeys.
	jansen := AccountPrincipal("jansen")
	for _, p := range []PutPasskey{{OwnerCreated: 1, ID: []byte("old")}, {OwnerCreated: 2, ID: []byte("new")}} {
		p.Principal, p.PublicKey, p.Name = jansen, []byte("key"), string(p.ID)
		fx.wantKind(p.Apply(fx.tx, fx.now), 0)
	}
	n, err := (Expire{Limit: 10}).Apply(fx.tx, fx.now, func(mail.Login) (mail.Time, error) { return 2, nil })
	if remaining := fx.passkeyNames(jansen); n != 1 || err != nil || len(remaining) != 1 || remaining[0] != "new" {
		t.Errorf("%d have gone, %v; %q are left", n, err, remaining)
	}
}
