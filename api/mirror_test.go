package api

import (
	"context"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// glass keeps the rows of mirrors, and no copies. Package simtest has those that do.
type glass struct{ w *town }

func (g glass) Catalog() catalog.Reader                  { return catalog.Reader{R: g.w.store} }
func (glass) Terms() (time.Duration, relay.Money, int64) { return 30 * 24 * time.Hour, 100, 1 << 30 }
func (glass) GeneratePassword() string                   { return "made-up-password" }
func (glass) HasSecret(catalog.KeyID) bool               { return true }
func (glass) Nodes() []string                            { return []string{"n1"} }

func (g glass) Configure(_ context.Context, c catalog.Configure, password string) error {
	if password != "" {
		c.Key = &catalog.Key{ID: catalog.KeyID(len(password)), Public: "age1", Wrapped: []byte{1}}
	}
	return g.w.apply(func(m *spool.Txn) error {
		_, _, err := c.Apply(m.Tx, m.Now)
		return err
	})
}

func (glass) PreviewResend(context.Context, *catalog.Mirror, catalog.ResendRequest) (t catalog.DecisionCounts, err error) {
	return t, nil
}

func (glass) Resend(context.Context, *catalog.Mirror, catalog.ResendRequest, string, string) (t catalog.DecisionCounts, err error) {
	return t, mail.Fail(mail.Invalid, "password: there are no copies here")
}
