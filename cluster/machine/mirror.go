package machine

import (
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/history"
)

// configureMirror enables, changes or disables the mirror of a domain, which the account must own.
func configureMirror(tx *txn, c catalog.Configure) error {
	d, err := directory.Reader{R: tx.Tx}.Domain(c.Domain)
	if err == nil && (d == nil || d.Login != c.Login) {
		err = mail.Failf(mail.NotFound, "account %s has no domain %s", c.Login, c.Domain)
	}
	if err != nil {
		return err
	}
	old, updated, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return err
	}
	action := "mirror set"
	switch {
	case updated == nil:
		action = "mirror off"
	case old == nil:
		action = "mirror on"
	case old.Key.ID != updated.Key.ID:
		action = "mirror password"
	case old.Retention == updated.Retention:
		return nil
	}
	tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectMirror})
	return tx.writeAudit(directory.AuditRecord{By: c.By, Action: action, Object: "domain/" + string(c.Domain), Before: mirrorJSON(old), After: mirrorJSON(updated)})
}

func mirrorJSON(mirror *catalog.Mirror) string {
	if mirror == nil {
		return ""
	}
	return auditJSON(map[string]any{"keep_hours": int64(mirror.Retention / time.Hour)})
}

// deleteMirror deletes a domain's mirror, so that the next owner of the domain does not inherit the previous
// owner's copies.
func deleteMirror(tx *txn, d *directory.Domain) error {
	existed, err := catalog.DeleteMirror(tx.Tx, tx.Now, d.Login, d.Name)
	if existed {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectMirror})
	}
	return err
}

// detachCopies writes the bodies of a message's attached mirror copies, and returns the rest of the command's data. It
// writes even those that are then dropped. The number of IDs that they take thus does not depend on the state, which
// may be incomplete when a salvage replays the command.
func (tx *txn) detachCopies(c *intake.Message, data []byte) (body []byte, err error) {
	copies, end, attached := c.MirrorCopies, len(data), 0
	if len(c.AttachedSizes) != 0 && len(c.AttachedSizes) != len(copies) {
		return nil, mail.Failf(mail.Invalid, "%d sizes for %d mirror copies", len(c.AttachedSizes), len(copies))
	}
	for i, size := range slices.Backward(c.AttachedSizes) {
		if size == 0 {
			continue
		}
		if attached++; size < 0 || size > min(end, spool.ChunkBytes) || copies[i].Body != 0 || attached > catalog.MaxAttached {
			return nil, mail.Failf(mail.Invalid, "mirror copy %d cannot be attached with %d bytes", i, size)
		}
		end -= size
		copies[i].Body, copies[i].Data = tx.NewID(), data[end:end+size]
		tx.replay.noteAttachedCopy(copies[i].Body)
		if err := tx.bodiesAt(end).Put(copies[i].Body, copies[i].Data, 1); err != nil {
			return nil, err
		}
	}
	return data[:end], nil
}

// bodiesAt returns the writer for a chunk that begins at an offset in the command's data.
func (tx *txn) bodiesAt(offset int) body.Writer {
	w := tx.BodyStore()
	if locate := w.Locate; locate != nil {
		w.Locate = func(chunk []byte) body.LogPos {
			pos := locate(chunk)
			pos.Offset += uint32(offset)
			return pos
		}
	}
	return w
}

// storeMirrorCopies stores the staged mirror copies whose target accepted the message, and drops the others.
func (tx *txn) storeMirrorCopies(copies []catalog.StagedCopy, out *spool.EnqueueResult) (err error) {
	for i := 0; i < len(copies) && err == nil; i++ {
		staged, id := &copies[i], out.ID
		if staged.Target < 0 || staged.Target >= len(out.Targets) || out.Targets[staged.Target].Refusal != spool.Accepted {
			id = 0
		}
		err = staged.Apply(&tx.Txn, id)
	}
	return err
}

func reportResend(tx *txn, c catalog.ReportResend) error {
	if err := c.Apply(tx.Tx, tx.Now); err != nil || c.By == "" {
		return err
	}
	period := map[string]any{"until": c.Status.Until.Std().UTC().Format(time.RFC3339)}
	if c.Status.Since != 0 {
		period["since"] = c.Status.Since.Std().UTC().Format(time.RFC3339)
	}
	return tx.audit(c.By, "mirror send", "domain/"+string(c.Domain), auditJSON(period), "")
}

// queueResent queues the message from a mirror copy for the copy's account, and marks the copy as resent. The message
// inherits the hold of the original, whose rule may have ended.
func (tx *txn) queueResent(c *intake.Message, steps storeSteps, body []byte) (out spool.EnqueueResult, err error) {
	e := &c.Mail.Enqueue
	if err := tx.checkResentTargets(e, c.Resent.Ref.Login); err != nil {
		return out, err
	}
	err = c.Resent.Apply(tx.Tx, tx.Now, func() (_ mail.ID, err error) {
		if len(e.Targets) == 0 {
			return 0, nil
		}
		if c.History, err = tx.resendArrival(c.Resent); err != nil {
			return 0, err
		}
		if out, err = tx.queueMessage(c, steps, body); err == nil && out.ID == 0 {
			full := slices.IndexFunc(out.Targets, func(r spool.TargetResult) bool { return r.Refusal == spool.OverQuota })
			err = mail.Fail(mail.OverQuota, tx.overQuotaText(out.Targets[max(full, 0)]))
		}
		return out.ID, err
	})
	if err != nil || out.ID == 0 || steps&holdOnly == 0 {
		return out, err
	}
	hold, err := tx.originalHold(c.Resent)
	if err != nil || hold == nil {
		return out, err
	}
	for _, it := range acceptedItems(e.Targets, &out) {
		msg, _, err := spool.Reader{R: tx.Tx}.Message(it.Queue, it.ID)
		if err == nil {
			err = tx.HoldEnqueued(&msg, hold)
		}
		if err != nil {
			return out, err
		}
	}
	return out, rulebook.Reopen(&tx.Txn, hold)
}

// checkResentTargets requires a mirror copy to go to the queues of the mirror's account or of its user mailboxes.
func (tx *txn) checkResentTargets(e *spool.Enqueue, account mail.Login) error {
	valid := e.SettlesDSN == nil && (len(e.Targets) <= 1 || tx.Since(directory.UserMailboxVersion))
	for _, t := range e.Targets {
		owner, err := directory.Reader{R: tx.Tx}.Customer(t.Queue.Login())
		if mail.IgnoreUndecodable(err) != nil {
			return err
		}
		valid = valid && owner == account && t.Queue.IsFetchable()
	}
	if !valid {
		return mail.Fail(mail.Invalid, "a mirrored copy must be sent to its own account, and cannot settle a pending DSN")
	}
	return nil
}

// originalHold returns the hold that the original of a mirror copy has in its account's queue, mailbox or trash.
func (tx *txn) originalHold(c *catalog.MarkResent) (hold *spool.Hold, err error) {
	id, err := catalog.Reader{R: tx.Tx}.OriginalID(c.Ref, c.Copy)
	if err != nil {
		return nil, err
	}
	removed, err := spool.Reader{R: tx.Tx}.TrashByID(id)
	if err != nil {
		return nil, err
	}
	for _, q := range []spool.QueueName{spool.AccountQueue(c.Ref.Login), spool.MailboxQueue(c.Ref.Login)} {
		msg, err := tx.queuedMessage(spool.Item{Queue: q, ID: id})
		if err != nil {
			return nil, err
		}
		for i := range removed {
			if removed[i].Message.Queue == q && removed[i].Message.Hold.Outranks(msg.Hold) {
				msg.Hold = removed[i].Message.Hold
			}
		}
		if msg.Hold != nil && rulebook.IsUnheldOrSuspended(hold) {
			hold = msg.Hold
		}
	}
	return hold, nil
}

// resendArrival returns what the history records about a resent mirror copy.
func (tx *txn) resendArrival(c *catalog.MarkResent) (history.Arrival, error) {
	arrival := history.ArrivalFor("sent again from the mirror")
	original, err := catalog.Reader{R: tx.Tx}.OriginalID(c.Ref, c.Copy)
	if err == nil {
		arrival.Headers, err = tx.inheritedHeaders(c.Ref.Login, original)
	}
	return arrival, err
}

func expireMirrorCopies(tx *txn, c catalog.Expire) (int, error) {
	members, err := membership.Reader{R: tx.Tx}.Members()
	if err != nil && !mail.IsUndecodable(err) { // ignore undecodable members
		return 0, err
	}
	var nodes []string
	for _, member := range members {
		nodes = append(nodes, member.Node)
	}
	return c.Apply(&tx.Txn, nodes)
}
