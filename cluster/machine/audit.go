package machine

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/ownership/claims"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/spool"
)

// audit writes an audit record. Commands issued by users and changes of the cluster membership are audited. The
// commands of package directory write their own audit records.

func (tx *txn) audit(by, action, object, after, reason string) error {
	return directory.AuditRecord{At: tx.Now, By: by, Action: action, Object: object, After: after, Reason: reason}.Apply(tx.Tx, tx.Now)
}

func applyTrigger(tx *txn, c spool.Trigger) (spool.TriggerResult, error) {
	t, err := c.Apply(&tx.Txn)
	if err == nil && c.By != "" {
		err = tx.audit(c.By, "queue retry", string(c.Queue), "", "")
	}
	return t, err
}

func applyAct(tx *txn, c spool.Act) (spool.ActResult, error) {
	res, err := c.Apply(&tx.Txn)
	if err == nil && c.Action == spool.ActRequeue && tx.Since(14) {
		err = tx.reopenRules(c.Items)
	}
	return auditAction(tx, c, res, err)
}

func actWithTrash(tx *txn, c spool.ActWithTrash) (spool.ActResult, error) {
	res, err := c.Apply(&tx.Txn)
	return auditAction(tx, spool.Act(c), res, err)
}

func applyRelease(tx *txn, c spool.Release) (spool.ActResult, error) {
	if err := tx.markWanted(c.Items); err != nil {
		return spool.ActResult{}, err
	}
	res, err := c.Apply(&tx.Txn)
	return auditAction(tx, spool.Act(c), res, err)
}

func releaseQuarantine(tx *txn, c spool.ReleaseQuarantine) (spool.ActResult, error) {
	tx.quota.isWanted = func(spool.QueueName) bool { return true }
	out, err := c.Apply(&tx.Txn)
	if err != nil || out.Done == 0 {
		return out, err
	}
	var ids []string
	for _, it := range c.Items {
		ids = append(ids, string(it.Item.Queue)+" "+it.Item.ID.String())
		if err := extendGrace(&tx.Txn, spool.AccountQueue(it.Item.Queue.Login())); err != nil {
			return out, err
		}
	}
	object := fmt.Sprintf("%d messages", out.Done)
	if len(ids) == 1 {
		object = ids[0]
	}
	return out, tx.audit(c.By, "quarantine release", object, strings.Join(ids, "\n"), c.Reason)
}

// auditAction audits a queue action if it succeeded for at least one message. res and err are the action's results,
// and are passed through.
func auditAction(tx *txn, c spool.Act, res spool.ActResult, err error) (spool.ActResult, error) {
	if err != nil || res.Done == 0 {
		return res, err
	}
	busy := make(map[spool.Item]bool, len(res.Busy))
	for _, it := range res.Busy {
		busy[it] = true
	}
	var ids []string
	for _, it := range c.Items {
		if !busy[it] {
			ids = append(ids, string(it.Queue)+" "+it.ID.String())
		}
	}
	object := fmt.Sprintf("%d messages", res.Done)
	if c.Filter != "" {
		object += " of " + c.Filter
	} else if res.Done == 1 && len(ids) == 1 {
		object = ids[0]
	}
	rec := directory.AuditRecord{By: c.By, Action: "queue " + c.Action.String(), Object: object, Reason: c.Reason}
	rec.After = strings.Join(ids, "\n")
	if tx.Since(directory.AuditBatchVersion) {
		rec.Batch = &directory.AuditBatch{Selection: c.Filter}
	}
	return res, tx.writeAudit(rec)
}

func holdQueue(tx *txn, c spool.HoldQueue) error {
	if err := c.Apply(&tx.Txn); err != nil {
		return err
	}
	if err := publishQueueHold(tx, c); err != nil {
		return err
	}
	action := "queue hold"
	if c.Release {
		action = "queue release"
	}
	return tx.audit(c.By, action, string(c.Queue), "", c.Reason)
}

// applyLearn updates the filter's learned state and audits each training sample that a user submitted. Automatic
// updates from nodes are not audited.
func applyLearn(tx *txn, c learned.Learn) error {
	if err := c.Apply(tx.Tx, tx.Now, tx.ownerCheck()); err != nil {
		return err
	}
	for i := range c.Samples {
		t := &c.Samples[i]
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectTraining, Login: t.Login})
		if t.By == "" {
			continue
		}
		object := "filter"
		if t.Login != "" {
			object = "account/" + string(t.Login)
		}
		if err := tx.audit(t.By, "filter teach", object, t.Description, ""); err != nil {
			return err
		}
	}
	return nil
}

func applySuspend(tx *txn, c spool.Suspend) error {
	if err := c.Apply(&tx.Txn); err != nil {
		return err
	}
	action := "delivery suspend"
	if c.Resume {
		action = "delivery resume"
	}
	return tx.audit(c.By, action, string(c.Scope), "", c.Reason)
}

// auditLists writes a single audit record for a lists.Put. With one record per entry, an import would displace all
// other records from the audit log.
func auditLists(tx *txn, c lists.Put, results []lists.PutResult) error {
	var changed []string
	var owners []directory.ListOwner
	rec := directory.AuditRecord{By: c.By}
	for i := range results {
		d := &results[i]
		if d.ErrorText != "" || d.Unchanged {
			continue
		}
		rec.Action, rec.Object, rec.Reason = d.Entry.Action()+" add", "list/"+string(d.Entry.Pattern), d.Entry.Reason
		rec.Before, rec.After = listEntryJSON(&d.Previous), listEntryJSON(&d.Entry)
		if c.Items[i].Remove {
			rec.Action, rec.After, rec.Reason = d.Entry.Action()+" remove", "", c.Items[i].Entry.Reason
		}
		changed = append(changed, rec.Action+" "+d.Entry.Key().String())
		owners = append(owners, listOwner(d.Entry.Key()))
	}
	switch {
	case len(changed) == 0:
		return nil
	case len(changed) > 1:
		rec.Action = "lists change"
		rec.Object, rec.Before, rec.After, rec.Reason = fmt.Sprintf("list/%d entries", len(changed)), "", strings.Join(changed, "\n"), ""
		if tx.Since(directory.AuditBatchVersion) {
			rec.Batch = &directory.AuditBatch{Owners: owners}
		}
	}
	return tx.writeAudit(rec)
}

func listOwner(k lists.Key) directory.ListOwner {
	if k.Domain != "" {
		return directory.ListOwner{Domain: k.Domain}
	}
	return directory.ListOwner{Account: k.Account}
}

func listEntryJSON(e *lists.Entry) string {
	if e.Pattern == "" {
		return ""
	}
	f := map[string]any{"list": e.Action()}
	for name, text := range map[string]string{"account": string(e.Account), "domain": string(e.Domain), "reason": e.Reason} { //deterministic: a map is made of it
		if text != "" {
			f[name] = text
		}
	}
	if e.Final {
		f["final"] = true
	}
	if e.Until != 0 {
		f["until"] = e.Until.Std().Format(time.RFC3339)
	}
	return auditJSON(f)
}

func (tx *txn) writeAudit(rec directory.AuditRecord) error { return rec.Apply(tx.Tx, tx.Now) }

// auditJSON formats attrs as a JSON object for an audit record.
func auditJSON(attrs map[string]any) string {
	b, err := json.Marshal(attrs) // deterministic, because Marshal sorts the keys
	if err != nil {
		panic("cluster: " + err.Error()) // a bug: the caller passed a value that JSON cannot encode
	}
	return string(b)
}

func memberJSON(member membership.Member) string {
	f := map[string]any{"address": member.Address, "certificate": member.Serial, "learner": member.Learner}
	if member.Site != "" {
		f["site"] = member.Site
	}
	return auditJSON(f)
}

func initCluster(tx *txn, c membership.InitCluster) error {
	if err := c.Apply(tx.Tx, tx.Now); err != nil {
		return err
	}
	return tx.writeAudit(directory.AuditRecord{By: "node " + c.FirstMember.Node, Action: "member add", Object: "member/" + c.FirstMember.Node, After: memberJSON(c.FirstMember)})
}

func putToken(tx *txn, c membership.PutToken) error {
	if err := c.Apply(tx.Tx, tx.Now); err != nil {
		return err
	}
	return tx.writeAudit(directory.AuditRecord{By: c.By, Action: "token add", Object: "token/" + c.Token.ID,
		After: auditJSON(map[string]any{"expires": c.Token.Expires.Std().Format(time.RFC3339), "uses": c.Token.MaxUses})})
}

func recordBackup(tx *txn, c membership.RecordBackup) error {
	if err := c.Apply(tx.Tx, tx.Now); err != nil {
		return err
	}
	return tx.writeAudit(directory.AuditRecord{By: c.By, Action: "cluster backup", Object: "member/" + c.Node, After: auditJSON(map[string]any{"bytes": c.Bytes})})
}

func adoptOwnership(tx *txn, c claims.Adopt) error {
	if err := c.Apply(tx.Tx, tx.Now); err != nil {
		return err
	}
	return tx.writeAudit(directory.AuditRecord{By: c.By, Action: "cluster adopt", Object: "cluster"})
}

func revokeToken(tx *txn, c membership.RevokeToken) error {
	if err := c.Apply(tx.Tx); err != nil {
		return err
	}
	return tx.writeAudit(directory.AuditRecord{By: c.By, Action: "token remove", Object: "token/" + c.ID})
}

func applyAdmit(tx *txn, c membership.Admit) (membership.AdmitResult, error) {
	a, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return a, err
	}
	rec := directory.AuditRecord{By: "token " + c.Token.ID, Action: "member add", Object: "member/" + c.Node, After: memberJSON(a.Member)}
	if a.AlreadyMember {
		rec.Reason = tx.Wording("repeated join request", "it asked again")
	}
	return a, tx.writeAudit(rec)
}

func removeMember(tx *txn, c membership.RemoveMember) (membership.RemoveResult, error) {
	r, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return r, err
	}
	return r, tx.writeAudit(directory.AuditRecord{By: c.By, Action: "member remove", Object: "member/" + c.Node, Before: memberJSON(r.Member), Reason: c.Reason})
}

func rotateCA(tx *txn, c membership.RotateCA) (membership.RotateResult, error) {
	r, err := c.Apply(tx.Tx)
	if err != nil {
		return r, err
	}
	return r, tx.audit(c.By, "cluster rotate", "cluster/"+c.Cluster, "", c.Reason)
}
