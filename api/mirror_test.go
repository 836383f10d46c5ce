package api

import (
	"context"
	"time"

	"bsmtpd/mail"
	mirrors "bsmtpd/mirror/rows"
	"bsmtpd/relay"
	"bsmtpd/spool"
)

// glass keeps the rows of mirrors, and no copies. Package simtest has those that do.
type glass struct{ w *town }

func (g glass) Rows() mirrors.Reader                     { return mirrors.Reader{R: g.w.store} }
func (glass) Offer() (time.Duration, relay.Money, int64) { return 30 * 24 * time.Hour, 100, 1 << 30 }
func (glass) Propose() string                            { return "made-up-password" }
func (glass) Has(mirrors.KeyID) bool                     { return true }
func (glass) Nodes() []string                            { return []string{"n1"} }

func (g glass) Set(_ context.Context, c mirrors.Set, password string) error {
	if password != "" {
		c.Key = &mirrors.Key{ID: mirrors.KeyID(len(password)), Public: "age1", Wrapped: []byte{1}}
	}
	return g.w.apply(func(m *spool.Moves) error {
		_, _, err := c.Apply(m.Tx, m.Now)
		return err
	})
}

func (glass) Count(context.Context, *mirrors.Mirror, mirrors.Ask) (t mirrors.Tally, err error) {
	return t, nil
}

func (glass) Send(context.Context, *mirrors.Mirror, mirrors.Ask, string, string) (t mirrors.Tally, err error) {
	return t, mail.Fail(mail.Invalid, "password: there are no copies here")
}
