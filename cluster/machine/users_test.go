package machine

import (
	"testing"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

func TestAPasswordResetRemovesPasskeys(t *testing.T) {
	setPassword := func(by string) Command {
		return cmd(credentials.Put{Items: []credentials.Item{{Login: "a", Hash: "$1$hash"}}, By: by})
	}
	for name, c := range map[string]struct {
		principal users.Principal
		command   Command
		isKept    bool
	}{
		"reset":         {"account/a", setPassword("token:billing"), false},
		"removal":       {"account/a", cmd(credentials.Remove{Login: "a", By: "person/eva"}), false},
		"own change":    {"account/a", setPassword("account/a"), true},
		"ATRN secret":   {"account/a", cmd(credentials.Put{Items: []credentials.Item{{Login: "a", ATRNSecret: "0123456789abcdef"}}}), true},
		"staff reset":   {"person/sam", cmd(users.Put{Name: "sam", Hash: "$1$hash", By: "person/eva"}), false},
		"staff's own":   {"person/sam", cmd(users.Put{Name: "sam", Hash: "$1$hash", By: "person/sam"}), true},
		"staff's email": {"person/sam", cmd(users.Put{Name: "sam", Email: "sam@a.example", By: "person/eva"}), true},
	} {
		f := newMoveFixture(t)
		f.do(setPassword("test"))
		f.do(cmd(users.Put{Name: "sam", Role: users.Support, Hash: "$1$hash"}))
		account, _ := directory.Reader{R: f.db}.Account("a")
		put := users.PutPasskey{Principal: c.principal, OwnerCreated: account.Created, ID: []byte("id"), PublicKey: []byte("key"), Name: "phone"}
		setAt, _ := credentials.Reader{R: f.db}.PasswordSetAt("a", account.Created)
		if user, _ := (users.Reader{R: f.db}).User(c.principal.User()); user != nil {
			setAt = user.PasswordSetAt
		}
		put.PasswordSetAt = &setAt
		f.do(cmd(put))
		f.at++
		f.do(c.command)
		if p, err := (users.Reader{R: f.db}).Passkey(users.PasskeyDigest(put.ID)); err != nil || (p != nil) != c.isKept {
			t.Errorf("%s: got %+v, %v; want the passkey kept: %v", name, p, err, c.isKept)
		}
		if !c.isKept { // a request that was authorized before the reset
			f.wantError(cmd(put), mail.Denied, "has just been changed")
		}
	}
}
