package machine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// partnerReplica has the account anna of partner acme, with a secret set by the partner and one set by the customer.
type partnerReplica struct {
	*replica
	index uint64
}

func newPartnerReplica(t *testing.T) *partnerReplica {
	r := &partnerReplica{replica: newReplica(t, vfs.NewMem())}
	t.Cleanup(r.close)
	r.index++
	r.apply(r.index, entryOf(1000, accountCmd("anna", 10_000)))
	for _, c := range []any{users.Put{Name: "acme", Role: users.Partner}, users.Put{Name: "other", Role: users.Partner}, users.AssignPartner{Login: "anna", Partner: "acme"},
		relay.PutServer{Login: "anna", Name: "office", MaxServers: 5}, relay.PutServer{Login: "anna", Name: "own", MaxServers: 5},
		secretBy("person/acme", "office"), secretBy("account/anna", "own")} {
		if err := r.do(14, c); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

func secretBy(by, server string) credentials.Put {
	return credentials.Put{By: by, Items: []credentials.Item{{Login: "anna", Server: server, Hash: "$1$hash"}}}
}

func (r *partnerReplica) do(protocol int, payload any) error {
	r.index++
	c := cmd(payload)
	replies, _ := r.apply(r.index, c.appendTo(Header{At: 2000, Protocol: protocol}.AppendTo(nil)))
	return replies[0][0].Err
}

func (r *partnerReplica) secret(server string) *credentials.Secret {
	s, err := credentials.Reader{R: r.db}.Secret(relay.Client{Login: "anna", Server: server})
	if err != nil {
		r.t.Fatal(err)
	}
	return s
}

// startSession opens a session in an account, and returns a function that reports whether it still exists.
func (r *partnerReplica) startSession(id byte, principal users.Principal, login mail.Login) func() bool {
	a, err := directory.Reader{R: r.db}.Account(login)
	if err == nil {
		err = r.do(14, users.StartSession{Digest: users.Digest{id}, Lifetime: users.MaxSessionLifetime, Session: users.Session{Principal: principal, OwnerCreated: a.Created}})
	}
	if err != nil {
		r.t.Fatal(err)
	}
	return func() bool {
		s, err := users.Reader{R: r.db}.Session(users.Digest{id})
		if err != nil {
			r.t.Fatal(err)
		}
		return s != nil
	}
}

func TestAPartnersSecretsAreRevokedWhenTheAccountLeaves(t *testing.T) {
	closed := true
	for name, c := range map[string]struct {
		protocol int
		change   any
		revoked  bool
	}{
		"partner removed":     {15, users.Remove{Name: "acme"}, true},
		"another role":        {15, users.Put{Name: "acme", Role: users.Helpdesk}, true},
		"no partner":          {15, users.AssignPartner{Login: "anna"}, true},
		"another partner":     {15, users.AssignPartner{Login: "anna", Partner: "other"}, true},
		"same partner":        {15, users.AssignPartner{Login: "anna", Partner: "acme"}, false},
		"partner closed":      {15, users.Put{Name: "acme", Disabled: &closed}, false},
		"other user removed":  {15, users.Remove{Name: "other"}, false},
		"removed, version 14": {14, users.Remove{Name: "acme"}, false},
		"left, version 14":    {14, users.AssignPartner{Login: "anna"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newPartnerReplica(t)
			r.index++
			r.apply(r.index, entryOf(2000, accountCmd("bob", 10_000), domainCmd("anna", "anna.example"), domainCmd("bob", "bob.example")))
			reader, unrelated := r.startSession(1, "reader/boss@anna.example", "anna"), r.startSession(2, "reader/boss@bob.example", "bob")
			err := r.do(c.protocol, c.change)
			if reader() == c.revoked || !unrelated() {
				t.Errorf("the reader's session exists: %v; that of another account's reader: %v", reader(), unrelated())
			}
			audited := false
			for rec := range (directory.Reader{R: r.db}).AuditNewest(0, &err) {
				audited = audited || rec.Action == "password revoke" && rec.Object == "account/anna"
			}
			if revoked := r.secret("office").Revoked != 0; err != nil || revoked != c.revoked || audited != c.revoked || r.secret("own").Revoked != 0 {
				t.Errorf("revoked: %v, audited: %v, the customer's own: %+v, error: %v", revoked, audited, r.secret("own"), err)
			}
			if err := r.do(c.protocol, secretBy("account/anna", "office")); err != nil || r.secret("office").Revoked != 0 {
				t.Errorf("a new secret is not valid: %v", err)
			}
		})
	}
}

func TestAFormerPartnersLateCommandSetsNoSecret(t *testing.T) {
	for _, change := range []any{users.Remove{Name: "acme"}, users.AssignPartner{Login: "anna"}} {
		r := newPartnerReplica(t)
		if err := r.do(15, secretBy("person/acme", "office")); err != nil {
			t.Fatal(err)
		}
		r.do(15, change)
		if err := r.do(15, secretBy("person/acme", "office")); mail.KindOf(err) != mail.Denied || r.secret("office").Revoked == 0 {
			t.Errorf("after %T: %v", change, err)
		}
	}
}

func TestClosingAnAccountDeletesItsSessions(t *testing.T) {
	for _, c := range []struct {
		protocol int
		inactive string
		deleted  bool
	}{{15, "unpaid", true}, {15, "", false}, {14, "unpaid", false}} {
		r := newPartnerReplica(t)
		anna, err := directory.Reader{R: r.db}.Account("anna")
		if err != nil {
			t.Fatal(err)
		}
		anna.Inactive = c.inactive
		start := users.StartSession{Digest: users.Digest{1}, Lifetime: users.MaxSessionLifetime, Session: users.Session{Principal: users.AccountPrincipal("anna"), OwnerCreated: anna.Created}}
		for _, command := range []any{start, directory.PutAccounts{Items: []directory.PutAccount{{Account: *anna, IfVersion: directory.AnyVersion}}}} {
			if err := r.do(c.protocol, command); err != nil {
				t.Fatal(err)
			}
		}
		if s, err := (users.Reader{R: r.db}).Session(start.Digest); err != nil || (s == nil) != c.deleted {
			t.Errorf("%+v: the session is %+v, %v", c, s, err)
		}
	}
}

func TestRemovingThePasswordDoesNotReviveOlderSessions(t *testing.T) {
	for _, c := range []struct {
		protocol int
		server   string
		deleted  bool
	}{{15, "", true}, {15, "own", false}, {14, "", false}} {
		r := newPartnerReplica(t)
		exists := r.startSession(1, users.AccountPrincipal("anna"), "anna")
		for _, command := range []any{secretBy("socket", c.server), credentials.Remove{Login: "anna", Server: c.server}} {
			if err := r.do(c.protocol, command); err != nil {
				t.Fatal(err)
			}
		}
		if exists() == c.deleted {
			t.Errorf("%+v: the session exists: %v", c, exists())
		}
	}
}
