package forward

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const now = mail.Time(1_798_000_000_000_000)

func newForwarder(t *testing.T, a directory.Account) *Forwarder {
	t.Helper()
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	tx := db.Begin()
	_, err = relay.PutSRSKey{Secret: bytes.Repeat([]byte("k"), 32)}.Apply(tx, now)
	if err == nil {
		_, err = directory.PutAccounts{Items: []directory.PutAccount{{Account: a}}}.Apply(tx, now)
	}
	if err == nil {
		err = tx.Commit()
	}
	if err != nil {
		t.Fatal(err)
	}
	return New(Config{}, Deps{Hostname: "mx1.provider.example", Relay: relay.Reader{R: db}, Now: func() mail.Time { return now },
		Directory: directory.Reader{R: db, ProviderDomains: []mail.Domain{"provider.example"}}})
}

// Other forwarders create SRS addresses with their own keys, and mail to those is ordinary mail. An SRS address at
// the provider's domain must be valid.
func TestForeignSRSAddressIsNotReversed(t *testing.T) {
	f := newForwarder(t, directory.Account{Login: "jansen"})
	rewritten, err := f.Sender(ownership.Origin{From: "anna@world.example", Login: "jansen", SenderVerified: true})
	if err != nil || !strings.HasSuffix(string(rewritten.From), "=world.example=anna@provider.example") {
		t.Fatalf("%+v, %v", rewritten, err)
	}
	local, _, _ := strings.Cut(string(rewritten.From), "@")
	for _, c := range []struct {
		to, original mail.Address
		refused      bool
	}{
		{rewritten.From, "anna@world.example", false},
		{mail.Address(strings.ToLower(string(rewritten.From))), "anna@world.example", false},
		{"SRS0=Xv9a=EF=world.example=anna@other.example", "", false},
		{"srs1=Xv9a=third.example==ab12=EF=world.example=anna@other.example", "", false},
		{"SRS0=Xv9a=EF=world.example=anna@provider.example", "", true},
		{mail.Address(strings.Replace(local, "anna", "boss", 1) + "@provider.example"), "", true},
		{"anna@provider.example", "", false},
	} {
		original, err := f.ReverseSRS(c.to)
		var r *policy.Rejection
		if original != c.original || errors.As(err, &r) != c.refused || err != nil && !c.refused {
			t.Errorf("%s leads to %q, %v", c.to, original, err)
		}
	}
}

// An unverified sender gets no bounces. They go to the customer's contact address or mailbox.
func TestBouncesForUnverifiedSenderGoToCustomer(t *testing.T) {
	for contact, want := range map[mail.Address]string{
		"":                   "jansen@provider.example",
		"boss@world.example": "=world.example=boss@provider.example",
	} {
		f := newForwarder(t, directory.Account{Login: "jansen", Contact: contact})
		got, err := f.Sender(ownership.Origin{From: "www-data@web01.internal", Login: "jansen"})
		if err != nil || !strings.HasSuffix(string(got.From), want) || got.SuppressDSN {
			t.Errorf("with contact %q it leaves from %+v, %v", contact, got, err)
		}
	}
}
