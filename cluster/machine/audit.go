package machine

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/membership"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/spool"
)

// Commands of people, and of nodes that come and go, leave a line in the audit. Those of the
// directory write their own.

func (m *moves) audit(by, action, object, after, reason string) error {
	return directory.AuditRecord{At: m.Now, By: by, Action: action, Object: object, After: after, Reason: reason}.Apply(m.Tx, m.Now)
}

func applyTrigger(m *moves, c spool.Trigger) (spool.TriggerResult, error) {
	t, err := c.Apply(&m.Txn)
	if err == nil && c.By != "" {
		err = m.audit(c.By, "queue retry", string(c.Queue), "", "")
	}
	return t, err
}

func applyAct(m *moves, c spool.Act) (spool.ActResult, error) {
	acted, err := c.Apply(&m.Txn)
	if err == nil && c.Action == spool.ActRequeue && m.Since(14) {
		err = m.reopenRules(c.Items)
	}
	return auditAction(m, c, acted, err)
}

func takeOut(m *moves, c spool.ActWithTrash) (spool.ActResult, error) {
	acted, err := c.Apply(&m.Txn)
	return auditAction(m, spool.Act(c), acted, err)
}

func applyRelease(m *moves, c spool.Release) (spool.ActResult, error) {
	acted, err := c.Apply(&m.Txn)
	return auditAction(m, spool.Act(c), acted, err)
}

func letOut(m *moves, c spool.ReleaseQuarantine) (spool.ActResult, error) {
	out, err := c.Apply(&m.Txn)
	if err != nil || out.Done == 0 {
		return out, err
	}
	var ids []string
	for _, it := range c.Items {
		ids = append(ids, string(it.Item.Queue)+" "+it.Item.ID.String())
		if err := spareAged(&m.Txn, spool.AccountQueue(it.Item.Queue.Login())); err != nil {
			return out, err
		}
	}
	object := fmt.Sprintf("%d messages", out.Done)
	if len(ids) == 1 {
		object = ids[0]
	}
	return out, m.audit(c.By, "quarantine release", object, strings.Join(ids, "\n"), c.Reason)
}

// auditAction leaves a line in the audit.
func auditAction(m *moves, c spool.Act, acted spool.ActResult, err error) (spool.ActResult, error) {
	if err != nil || acted.Done == 0 {
		return acted, err
	}
	busy := make(map[spool.Item]bool, len(acted.Busy))
	for _, it := range acted.Busy {
		busy[it] = true
	}
	var ids []string
	for _, it := range c.Items {
		if !busy[it] {
			ids = append(ids, string(it.Queue)+" "+it.ID.String())
		}
	}
	object := fmt.Sprintf("%d messages", acted.Done)
	if c.Filter != "" {
		object += " of " + c.Filter
	} else if acted.Done == 1 && len(ids) == 1 {
		object = ids[0]
	}
	return acted, m.audit(c.By, "queue "+c.Action.String(), object, strings.Join(ids, "\n"), c.Reason)
}

func holdQueue(m *moves, c spool.HoldQueue) error {
	if err := c.Apply(&m.Txn); err != nil {
		return err
	}
	if err := queueHeld(m, c); err != nil {
		return err
	}
	action := "queue hold"
	if c.Release {
		action = "queue release"
	}
	return m.audit(c.By, action, string(c.Queue), "", c.Reason)
}

// applyLearn leaves a line for each lesson of a person. What nodes observe is nobody's deed.
func applyLearn(m *moves, c learned.Learn) error {
	if err := c.Apply(m.Tx, m.Now, m.whose()); err != nil {
		return err
	}
	for i := range c.Taught {
		t := &c.Taught[i]
		if t.By == "" {
			continue
		}
		object := "filter"
		if t.Login != "" {
			object = "account/" + string(t.Login)
		}
		if err := m.audit(t.By, "filter teach", object, t.Said, ""); err != nil {
			return err
		}
	}
	return nil
}

func applySuspend(m *moves, c spool.Suspend) error {
	if err := c.Apply(&m.Txn); err != nil {
		return err
	}
	action := "delivery suspend"
	if c.Resume {
		action = "delivery resume"
	}
	return m.audit(c.By, action, string(c.Scope), "", c.Reason)
}

// auditLists leaves one line for a command: an import would push all others out.
func auditLists(m *moves, c lists.Put, done []lists.Done) error {
	var changed []string
	rec := directory.AuditRecord{By: c.By}
	for i := range done {
		d := &done[i]
		if d.Text != "" || d.Same {
			continue
		}
		rec.Action, rec.Object, rec.Reason = d.Entry.Verb()+" add", "list/"+string(d.Entry.Whom), d.Entry.Reason
		rec.Before, rec.After = notedEntry(&d.Was), notedEntry(&d.Entry)
		if c.Items[i].Remove {
			rec.Action, rec.After, rec.Reason = d.Entry.Verb()+" remove", "", c.Items[i].Entry.Reason
		}
		changed = append(changed, rec.Action+" "+d.Entry.Key().String())
	}
	switch {
	case len(changed) == 0:
		return nil
	case len(changed) > 1:
		rec.Action = "lists change"
		rec.Object, rec.Before, rec.After, rec.Reason = fmt.Sprintf("list/%d entries", len(changed)), "", strings.Join(changed, "\n"), ""
	}
	return m.note(rec)
}

func notedEntry(e *lists.Entry) string {
	if e.Whom == "" {
		return ""
	}
	f := map[string]any{"list": e.Verb()}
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
	return noted(f)
}

func (m *moves) note(rec directory.AuditRecord) error { return rec.Apply(m.Tx, m.Now) }

// noted is an object as the audit shows it.
func noted(fields map[string]any) string {
	b, err := json.Marshal(fields) // in order of keys
	if err != nil {
		panic("cluster: " + err.Error()) // a field of ours that JSON cannot hold
	}
	return string(b)
}

func notedMember(m membership.Member) string {
	f := map[string]any{"address": m.Address, "certificate": m.Serial, "learner": m.Learner}
	if m.Site != "" {
		f["site"] = m.Site
	}
	return noted(f)
}

func applyFound(m *moves, c membership.Found) error {
	if err := c.Apply(m.Tx, m.Now); err != nil {
		return err
	}
	return m.note(directory.AuditRecord{By: "node " + c.First.Node, Action: "member add", Object: "member/" + c.First.Node, After: notedMember(c.First)})
}

func putToken(m *moves, c membership.PutToken) error {
	if err := c.Apply(m.Tx, m.Now); err != nil {
		return err
	}
	return m.note(directory.AuditRecord{By: c.By, Action: "token add", Object: "token/" + c.Token.ID,
		After: noted(map[string]any{"expires": c.Token.Expires.Std().Format(time.RFC3339), "uses": c.Token.Uses})})
}

func backedUp(m *moves, c membership.BackedUp) error {
	if err := c.Apply(m.Tx, m.Now); err != nil {
		return err
	}
	return m.note(directory.AuditRecord{By: c.By, Action: "cluster backup", Object: "member/" + c.Node, After: noted(map[string]any{"bytes": c.Bytes})})
}

func dropToken(m *moves, c membership.DropToken) error {
	if err := c.Apply(m.Tx); err != nil {
		return err
	}
	return m.note(directory.AuditRecord{By: c.By, Action: "token remove", Object: "token/" + c.ID})
}

func applyAdmit(m *moves, c membership.Admit) (membership.Admitted, error) {
	a, err := c.Apply(m.Tx, m.Now)
	if err != nil {
		return a, err
	}
	rec := directory.AuditRecord{By: "token " + c.Token.ID, Action: "member add", Object: "member/" + c.Node, After: notedMember(a.Member)}
	if a.Again {
		rec.Reason = m.Wording("repeated join request", "it asked again")
	}
	return a, m.note(rec)
}

func removeMember(m *moves, c membership.RemoveMember) (membership.Removed, error) {
	r, err := c.Apply(m.Tx, m.Now)
	if err != nil {
		return r, err
	}
	return r, m.note(directory.AuditRecord{By: c.By, Action: "member remove", Object: "member/" + c.Node, Before: notedMember(r.Member), Reason: c.Reason})
}

func applyRotate(m *moves, c membership.Rotate) (membership.Rotated, error) {
	r, err := c.Apply(m.Tx)
	if err != nil {
		return r, err
	}
	return r, m.audit(c.By, "cluster rotate", "cluster/"+c.Cluster, "", c.Reason)
}
