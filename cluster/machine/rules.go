package machine

import (
	"fmt"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func addRule(tx *txn, c rulebook.Add) (rulebook.Rule, error) {
	if login := c.Spec.When.Account; login != "" {
		a, err := directory.Reader{R: tx.Tx}.Account(login)
		if err == nil && a == nil {
			err = mail.Failf(mail.NotFound, "account: there is no account %s", login)
		}
		if err != nil {
			return rulebook.Rule{}, err
		}
	}
	r, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return r, err
	}
	return r, auditRule(tx, r.ID, directory.AuditRecord{By: c.By, Action: "rule add", After: ruleJSON(tx, &r), Reason: c.Reason})
}

func extendRule(tx *txn, c rulebook.Extend) (rulebook.Rule, error) {
	old, updated, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return updated, err
	}
	return updated, auditRule(tx, c.ID, directory.AuditRecord{By: c.By, Action: "rule extend", Before: ruleJSON(tx, &old), After: ruleJSON(tx, &updated)})
}

func removeRule(tx *txn, c rulebook.Remove) (rulebook.Rule, error) {
	r, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return r, err
	}
	return r, auditRule(tx, c.ID, directory.AuditRecord{By: c.By, Action: "rule remove", Before: ruleJSON(tx, &r), Reason: c.Reason})
}

// advanceRule moves a rule to its next stage. When the rule's records are deleted, it writes the rule's counters to
// the audit log.
func advanceRule(tx *txn, c rulebook.Advance) error {
	r, t, err := c.Apply(tx.Tx, tx.Now)
	if err != nil || c.To != rulebook.StageDeleted {
		return err
	}
	if r.Stage != rulebook.StageDeleted { // it was reopened: the leader scans the queues again
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectRules})
		return nil
	}
	action, conditions := r.Spec.AuditText(&tx.Txn)
	attrs := map[string]any{"does": action, "about": conditions, "matched": t.Matched}
	if r.Spec.Action == rulebook.Limit {
		attrs["put_off"] = t.Deferred
	}
	return auditRule(tx, c.ID, directory.AuditRecord{By: c.ID.String(), Action: "rule end", After: auditJSON(attrs)})
}

// removeAccountRules ends the rules that refer to a removed account.
func removeAccountRules(tx *txn, login mail.Login, by string) error {
	ended, err := rulebook.EndAccountRules(tx.Tx, tx.Now, login)
	for i := 0; i < len(ended) && err == nil; i++ {
		err = auditRule(tx, ended[i].ID, directory.AuditRecord{By: by, Action: "rule remove", Before: ruleJSON(tx, &ended[i]), Reason: "its account was removed"})
	}
	return err
}

func auditRule(tx *txn, id rulebook.ID, rec directory.AuditRecord) error {
	tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectRules})
	rec.Object = fmt.Sprintf("rule/%d", id)
	return tx.writeAudit(rec)
}

func ruleJSON(tx *txn, r *rulebook.Rule) string {
	action, conditions := r.Spec.AuditText(&tx.Txn)
	attrs := map[string]any{"does": action, "about": conditions, "until": "never"}
	if r.Until != 0 {
		attrs["until"] = r.Until.Std().Format(time.RFC3339)
	}
	if r.Spec.Reply != "" {
		attrs["reply"] = r.Spec.Reply
	}
	return auditJSON(attrs)
}
