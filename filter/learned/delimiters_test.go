package learned

import (
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestTheRecipientListUsesTheConfiguredDelimiters(t *testing.T) {
	fx := newFixture(t)
	fx.must(fx.update(func(tx kv.Tx) error {
		_, err := ChangeRecipients{Domain: "jansen.example", Add: []string{"info"}}.Apply(tx, fx.now, "jansen")
		return err
	}))
	for _, c := range []struct {
		delimiters directory.Delimiters
		to         mail.Address
		want       bool
	}{
		{"", "info+a@jansen.example", true},
		{"", "info-a@jansen.example", false},
		{"+-", "info-a+b@jansen.example", true},
		{directory.NoDelimiters, "info+a@jansen.example", false},
	} {
		if r, err := (Reader{R: fx.db, Delimiters: c.delimiters}).Recipient("jansen", c.to, fx.now); r.BaseListed != c.want || r.Listed || err != nil {
			t.Errorf("%s with %q: %+v, %v", c.to, c.delimiters, r, err)
		}
	}
}
