package api

import (
	"context"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// fakeMirror stores mirror settings but no copies. Package simtest has the tests with real copies.
type fakeMirror struct{ fx *fixture }

func (fm fakeMirror) Catalog() catalog.Reader { return catalog.Reader{R: fm.fx.store} }
func (fakeMirror) Terms() (time.Duration, relay.Money, int64) {
	return 30 * 24 * time.Hour, 100, 1 << 30
}
func (fakeMirror) GeneratePassword() string     { return "made-up-password" }
func (fakeMirror) HasSecret(catalog.KeyID) bool { return true }
func (fakeMirror) Nodes() []string              { return []string{"n1"} }

func (fm fakeMirror) Configure(_ context.Context, c catalog.Configure, password string) error {
	if password != "" {
		c.Key = &catalog.Key{ID: catalog.KeyID(len(password)), Public: "age1", Wrapped: []byte{1}}
	}
	return fm.fx.apply(func(txn *spool.Txn) error {
		_, _, err := c.Apply(txn.Tx, txn.Now)
		return err
	})
}

func (fakeMirror) PreviewResend(context.Context, *catalog.Mirror, catalog.ResendRequest) (t catalog.DecisionCounts, err error) {
	return t, nil
}

func (fakeMirror) Resend(context.Context, *catalog.Mirror, catalog.ResendRequest, string, string) (t catalog.DecisionCounts, err error) {
	return t, mail.Fail(mail.Invalid, "password: there are no copies here")
}
