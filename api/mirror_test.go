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

func (g glass) Rows() catalog.Reader                     { return catalog.Reader{R: g.w.store} }
func (glass) Offer() (time.Duration, relay.Money, int64) { return 30 * 24 * time.Hour, 100, 1 << 30 }
func (glass) Propose() string                            { return "made-up-password" }
func (glass) Has(catalog.KeyID) bool                     { return true }
func (glass) Nodes() []string                            { return []string{"n1"} }

func (g glass) Set(_ context.Context, c catalog.Set, password string) error {
	if password != "" {
		c.Key = &catalog.Key{ID: catalog.KeyID(len(password)), Public: "age1", Wrapped: []byte{1}}
	}
	return g.w.apply(func(m *spool.Txn) error {
		_, _, err := c.Apply(m.Tx, m.Now)
		return err
	})
}

func (glass) Count(context.Context, *catalog.Mirror, catalog.Ask) (t catalog.Tally, err error) {
	return t, nil
}

func (glass) Send(context.Context, *catalog.Mirror, catalog.Ask, string, string) (t catalog.Tally, err error) {
	return t, mail.Fail(mail.Invalid, "password: there are no copies here")
}
