package machine

import (
	"fmt"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/membership"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// setMirror is for a domain that is the account's.
func setMirror(m *moves, c catalog.Configure) error {
	d, err := directory.Reader{R: m.Tx}.Domain(c.Domain)
	if err == nil && (d == nil || d.Login != c.Login) {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no domain %s", c.Login, c.Domain))
	}
	if err != nil {
		return err
	}
	was, is, err := c.Apply(m.Tx, m.Now)
	if err != nil {
		return err
	}
	action := "mirror set"
	switch {
	case is == nil:
		action = "mirror off"
	case was == nil:
		action = "mirror on"
	case was.Key.ID != is.Key.ID:
		action = "mirror password"
	case was.Retention == is.Retention:
		return nil
	}
	m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectMirror})
	return m.note(directory.AuditRecord{By: c.By, Action: action, Object: "domain/" + string(c.Domain), Before: keptFor(was), After: keptFor(is)})
}

func keptFor(m *catalog.Mirror) string {
	if m == nil {
		return ""
	}
	return noted(map[string]any{"keep_hours": int64(m.Retention / time.Hour)})
}

// leaveMirror: the next owner of a domain has nothing to do with the copies of the one before.
func leaveMirror(m *moves, d *directory.Domain) error {
	had, err := catalog.DeleteMirror(m.Tx, m.Now, d.Login, d.Name)
	if had {
		m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectMirror})
	}
	return err
}

// keepCopies keeps those whose target has got the message, and drops the others.
func (m *moves) keepCopies(copies []catalog.StagedCopy, out *spool.EnqueueResult) (err error) {
	for i := 0; i < len(copies) && err == nil; i++ {
		one, of := &copies[i], out.ID
		if one.Target < 0 || one.Target >= len(out.Targets) || out.Targets[one.Target].Refusal != spool.Accepted {
			of = 0
		}
		err = one.Apply(&m.Txn, of)
	}
	return err
}

func reportSending(m *moves, c catalog.ReportResend) error {
	if err := c.Apply(m.Tx, m.Now); err != nil || c.By == "" {
		return err
	}
	period := map[string]any{"until": c.Status.Until.Std().UTC().Format(time.RFC3339)}
	if c.Status.Since != 0 {
		period["since"] = c.Status.Since.Std().UTC().Format(time.RFC3339)
	}
	return m.audit(c.By, "mirror send", "domain/"+string(c.Domain), noted(period), "")
}

// Resend queues what a copy holds, for one account. Without targets it only notes that nobody needs that.
type Resend struct {
	Of      catalog.MarkResent    `cbor:"1,keyasint"`
	Message spool.EnqueueFiltered `cbor:"2,keyasint"`
}

// resend does it as a whole or not at all. It does not count as mail that the account has got.
func (m *moves) resend(c Resend, body []byte) (out spool.EnqueueResult, err error) {
	e := &c.Message.Enqueue
	if len(e.Targets) > 1 || e.SettlesDSN != nil || len(e.Targets) == 1 && (e.Targets[0].Queue.Login() != c.Of.Ref.Login || !e.Targets[0].Queue.IsFetchable()) {
		return out, mail.Fail(mail.Invalid, "a mirrored copy must be sent to its own account, and cannot settle a pending DSN")
	}
	err = c.Of.Apply(m.Tx, m.Now, func() (mail.ID, error) {
		if len(e.Targets) == 0 {
			return 0, nil
		}
		var err error
		out, err = m.arrive(Arrive{Message: c.Message, History: history.Arrival{Decisions: []history.Decision{{Reason: "sent again from the mirror"}}}}, body)
		if err == nil && out.ID == 0 {
			err = mail.Fail(mail.OverQuota, m.overQuota(out.Targets[0]))
		}
		return out.ID, err
	})
	return out, err
}

func expireCopies(m *moves, c catalog.Expire) (int, error) {
	members, err := membership.Reader{R: m.Tx}.Members()
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) { // copies go though a member's row does not decode
		return 0, err
	}
	var nodes []string
	for _, one := range members {
		nodes = append(nodes, one.Node)
	}
	return c.Apply(&m.Txn, nodes)
}
