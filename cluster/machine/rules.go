package machine

import (
	"fmt"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func addRule(m *moves, c rulebook.Add) (rulebook.Rule, error) {
	if login := c.Terms.When.Account; login != "" {
		a, err := directory.Reader{R: m.Tx}.Account(login)
		if err == nil && a == nil {
			err = mail.Fail(mail.NotFound, fmt.Sprintf("account: there is no account %s", login))
		}
		if err != nil {
			return rulebook.Rule{}, err
		}
	}
	r, err := c.Apply(m.Tx, m.Now)
	if err != nil {
		return r, err
	}
	return r, noteRule(m, r.ID, directory.AuditRecord{By: c.By, Action: "rule add", After: notedRule(m, &r), Reason: c.Reason})
}

func extendRule(m *moves, c rulebook.Extend) (rulebook.Rule, error) {
	was, is, err := c.Apply(m.Tx, m.Now)
	if err != nil {
		return is, err
	}
	return is, noteRule(m, c.ID, directory.AuditRecord{By: c.By, Action: "rule extend", Before: notedRule(m, &was), After: notedRule(m, &is)})
}

func removeRule(m *moves, c rulebook.Remove) (rulebook.Rule, error) {
	r, err := c.Apply(m.Tx, m.Now)
	if err != nil {
		return r, err
	}
	return r, noteRule(m, c.ID, directory.AuditRecord{By: c.By, Action: "rule remove", Before: notedRule(m, &r), Reason: c.Reason})
}

// advanceRule leaves what a rule has done in the audit, when its rows go.
func advanceRule(m *moves, c rulebook.Advance) error {
	r, t, err := c.Apply(m.Tx, m.Now)
	if err != nil || c.To != rulebook.Gone {
		return err
	}
	if r.Stage != rulebook.Gone { // it was reopened: the leader scans the queues again
		m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectRules})
		return nil
	}
	does, about := r.Terms.Audited(&m.Txn)
	did := map[string]any{"does": does, "about": about, "matched": t.Matched}
	if r.Terms.Action == rulebook.Limit {
		did["put_off"] = t.PutOff
	}
	return noteRule(m, c.ID, directory.AuditRecord{By: c.ID.String(), Action: "rule end", After: noted(did)})
}

// forgetRules ends those about an account that has gone.
func forgetRules(m *moves, login mail.Login, by string) error {
	ended, err := rulebook.Forget(m.Tx, m.Now, login)
	for i := 0; i < len(ended) && err == nil; i++ {
		err = noteRule(m, ended[i].ID, directory.AuditRecord{By: by, Action: "rule remove", Before: notedRule(m, &ended[i]), Reason: "its account was removed"})
	}
	return err
}

func noteRule(m *moves, id rulebook.ID, line directory.AuditRecord) error {
	m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectRules})
	line.Object = fmt.Sprintf("rule/%d", id)
	return m.note(line)
}

func notedRule(m *moves, r *rulebook.Rule) string {
	does, about := r.Terms.Audited(&m.Txn)
	all := map[string]any{"does": does, "about": about, "until": "never"}
	if r.Until != 0 {
		all["until"] = r.Until.Std().Format(time.RFC3339)
	}
	if r.Terms.Reply != "" {
		all["reply"] = r.Terms.Reply
	}
	return noted(all)
}
