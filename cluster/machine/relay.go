package machine

import (
	"fmt"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// trust tells of a server whose status is another now.
func (m *moves) trust(c relay.Client, is relay.Status, by, why string) error {
	m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectReputation, Login: c.Login, Text: c.Server})
	if err := m.status(c.Login, "server", c.String(), is.String()); err != nil {
		return err
	}
	return m.audit(by, "relay server "+is.String(), "account/"+string(c.Login), noted(map[string]any{"server": c.String()}), why)
}

// applyTestify takes what nodes have seen of customers' servers.
func applyTestify(m *moves, c relay.RecordAbuse) ([]relay.StatusChange, error) {
	changes, err := c.Apply(m.Tx, m.Now, func(login mail.Login) (bool, error) {
		a, err := directory.Reader{R: m.Tx}.Account(login)
		if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
			return true, nil // a row that does not decode is one
		}
		return a != nil, err
	})
	for _, ch := range changes {
		if err == nil {
			err = m.trust(ch.Client, ch.Is, relay.Actor, ch.Why)
		}
	}
	return changes, err
}

// Accuse tells people that a customer's server is trusted less since then, or notes that nobody can
// be told: then there are no Targets.
type Accuse struct {
	Client relay.Client  `cbor:"1,keyasint"`
	Since  mail.Time     `cbor:"2,keyasint"`
	Letter spool.Enqueue `cbor:"3,keyasint"`
}

func (c Accuse) notice() (notice, error) { return newNotice(c.Letter, "an abuse notification") }

// record succeeds once for each change of status.
func (c Accuse) record(m *moves) (send bool, err error) {
	return true, relay.MarkNotified(m.Tx, c.Client, c.Since)
}

func setStatus(m *moves, c relay.SetStatus) error {
	a, err := directory.Reader{R: m.Tx}.Account(c.Client.Login)
	if err == nil && a == nil {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("there is no account %s", c.Client.Login))
	}
	if err != nil {
		return err
	}
	if _, err := c.Apply(m.Tx, m.Now); err != nil {
		return err
	}
	return m.trust(c.Client, c.Status, c.By, c.Reason)
}

func putServer(m *moves, c relay.PutServer) error {
	a, err := directory.Reader{R: m.Tx}.Account(c.Login)
	if err == nil && a == nil {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("there is no account %s", c.Login))
	}
	if err != nil {
		return err
	}
	was, is, err := c.Apply(m.Tx, m.Now)
	if err != nil || was != nil && *was == *is {
		return err
	}
	return m.audit(c.By, "relay server add", "account/"+string(c.Login), noted(map[string]any{"server": is.Name, "note": is.Note}), "")
}

func removeServer(m *moves, c relay.RemoveServer) error {
	was, err := c.Apply(m.Tx)
	if err == nil {
		err = credentials.DeleteServer(m.Tx, was.Client())
	}
	if err != nil {
		return err
	}
	return m.audit(c.By, "relay server remove", "account/"+string(c.Login), noted(map[string]any{"server": was.Name}), "")
}
