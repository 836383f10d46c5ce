package machine

import (
	"fmt"
	"slices"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Carry is Arrive for a message that also counts for what customers send.
type Carry struct {
	Message spool.Arrive    `cbor:"1,keyasint"`
	History history.Arrival `cbor:"2,keyasint"`
	Sent    *relay.Sent     `cbor:"3,keyasint,omitempty"` // a customer sends it to the world; nil: it comes from there, or stays here
}

// carry keeps a message, unless its sender has reached a limit: then nothing is kept or counted.
func (m *moves) carry(c Carry, body []byte) (spool.Enqueued, error) {
	if c.Sent != nil {
		charged, err := c.Sent.Charge(m.Tx, m.Now, c.Message.Enqueue.Size)
		if err != nil {
			return spool.Enqueued{}, err
		}
		if charged.Over != nil && !m.replay.waiveLimit() {
			return m.Later(c.Message, *charged.Over)
		}
		if charged.Hold != "" {
			c.Message.Copies = m.held(&c.Message, charged.Hold)
		}
		if charged.News {
			if err := m.trust(c.Sent.Client, relay.Suspect, relay.Holder, relay.Burst.String()); err != nil {
				return spool.Enqueued{}, err
			}
		}
	}
	out, err := m.arrive(Arrive{Message: c.Message, History: c.History}, body)
	if err != nil || out.ID == 0 {
		return out, err
	}
	for _, one := range c.Message.Copies {
		if one.Behind != "" {
			if err := relay.Remember(m.Tx, m.Now, one.From, one.Behind); err != nil {
				return out, err
			}
		}
	}
	return out, m.got(&c.Message, &out)
}

// held gives the copies of a message of which none leaves for the world.
func (m *moves) held(a *spool.Arrive, why string) []spool.Copy {
	copies := make([]spool.Copy, len(a.Enqueue.Targets))
	copy(copies, a.Copies)
	for i, t := range a.Enqueue.Targets {
		if t.Queue.IsOut() && rulebook.Passing(copies[i].Hold) {
			copies[i].Hold = &spool.Hold{By: relay.Holder, Reason: why, At: m.Now}
		}
	}
	return copies
}

// got counts a message for the domains of customers that it has come for.
func (m *moves) got(a *spool.Arrive, out *spool.Enqueued) error {
	for i, t := range a.Enqueue.Targets {
		login := t.Queue.Login()
		if login == "" || t.Queue.IsQuarantine() || out.Targets[i].Refusal != spool.Accepted {
			continue
		}
		for n, r := range t.To {
			domain := r.Address.Domain()
			if slices.ContainsFunc(t.To[:n], func(o mail.Recipient) bool { return o.Address.Domain() == domain }) {
				continue
			}
			if err := relay.Got(m.Tx, m.Now, login, domain, a.Enqueue.Size); err != nil {
				return err
			}
		}
	}
	return nil
}

// trust tells of a server whose status is another now.
func (m *moves) trust(c relay.Client, is relay.Status, by, why string) error {
	m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectTrust, Login: c.Login, Text: c.Server})
	if err := m.status(c.Login, "server", c.String(), is.String()); err != nil {
		return err
	}
	return m.audit(by, "relay server "+is.String(), "account/"+string(c.Login), noted(map[string]any{"server": c.String()}), why)
}

// testify takes what nodes have seen of customers' servers.
func (m *moves) testify(c relay.Testify) ([]relay.Change, error) {
	changes, err := c.Apply(m.Tx, m.Now, func(login mail.Login) (bool, error) {
		a, err := directory.Reader{R: m.Tx}.Account(login)
		if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
			return true, nil // a row that does not decode is one
		}
		return a != nil, err
	})
	for _, ch := range changes {
		if err == nil {
			err = m.trust(ch.Client, ch.Is, relay.Holder, ch.Why)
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

// accuse does it once for each change. The letter finds room in accounts that are full.
func (m *moves) accuse(c Accuse, body []byte) (spool.Enqueued, error) {
	if c.Letter.Settles != nil {
		return spool.Enqueued{}, mail.Fail(mail.Invalid, "an abuse notification cannot settle a pending DSN")
	}
	if err := relay.Told(m.Tx, c.Client, c.Since); err != nil || len(c.Letter.Targets) == 0 {
		return spool.Enqueued{}, err
	}
	m.chargeAnyway()
	return m.Enqueue(c.Letter, body)
}

func (m *moves) setStatus(c relay.SetStatus) error {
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

func (m *moves) putServer(c relay.PutServer) error {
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

func (m *moves) removeServer(c relay.RemoveServer) error {
	was, err := c.Apply(m.Tx)
	if err == nil {
		err = credentials.ForgetServer(m.Tx, was.Client())
	}
	if err != nil {
		return err
	}
	return m.audit(c.By, "relay server remove", "account/"+string(c.Login), noted(map[string]any{"server": was.Name}), "")
}
