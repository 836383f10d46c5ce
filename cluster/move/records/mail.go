package records

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// This file holds the kinds for queues, folders and history. The spool maintains its indexes, its totals and the
// quota usage as the messages are stored.

// queue selects one of an account's queues.
type queue func(mail.Login) spool.QueueName

// hooks returns the functions for a declared kind of this queue's records.
func (q queue) hooks(d *record.Kind) kind {
	switch d {
	case spool.QueueRecords:
		return kind{export: q.exportQueue, put: putQueue, drop: q.dropQueue}
	case spool.ProblemRecords:
		return kind{export: exportProblem}
	case spool.DigestRecords:
		return kind{mapIDs: mapDigestPosition}
	case spool.MessageRecords:
		return kind{export: q.exportMessage, mapIDs: mapName, body: messageBody, put: q.putMessage, drop: q.dropMessage}
	case spool.TrashRecords:
		return kind{export: exportTrash, mapIDs: mapName, body: trashBody, put: q.putTrash, drop: q.dropTrash}
	}
	return kind{}
}

// exportQueue omits the retry state, which describes this cluster's attempts.
// The routes of a split queue do not move, so the failure of one would delay the mail of all.
func (q queue) exportQueue(x *Exporter, rec *Record) error {
	split, err := spool.Reader{R: x.r}.Split(q(x.login))
	if err != nil {
		return err
	}
	return rewrite(rec, func(stored *spool.Queue) error {
		stored.RetryAt = 0
		stored.WorksOffline = false
		stored.FastRetryAt = 0
		stored.Refusals = spool.Refusals{}
		stored.Concurrency = spool.Concurrency{}
		stored.LastFault = fault.Info{}
		stored.LastSeenID = 0
		stored.EarliestRetry = 0
		if split.IsSplit() {
			stored.Failing = false
			stored.Failures = 0
		}
		return nil
	})
}

// exportProblem omits the cause; see exportQueue. An undecodable record is harmless, and is copied as it is.
func exportProblem(_ *Exporter, rec *Record) error {
	var p spool.DeliveryProblem
	if kv.Decode(rec.Value, &p) != nil {
		return nil
	}
	if p.Rejection.IsPartial { // its rejections do not move, and an older cluster would apply it to all mail
		return errSkip
	}
	p.Rejection.Info = fault.Info{}
	rec.Value = kv.Encode(p)
	return nil
}

// putQueue stores a queue without its totals, schedule and claim. Storing its messages updates the first two.
func putQueue(im *importer, k *kind, rec *Record) error {
	err := rewrite(rec, func(q *spool.Queue) error {
		q.Messages, q.Bytes, q.Held, q.Next, q.Cause = 0, 0, 0, 0, spool.CauseNone
		q.Claim, q.PendingCause, q.ReservedUntil = nil, spool.CauseNone, 0
		return nil
	})
	return cmp.Or(err, im.set(k, rec))
}

func (q queue) dropQueue(w *writer, _ *kind, _ *Record) error { return w.DropQueue(q(w.login)) }

func mapDigestPosition(rec *Record, newID idMap) error {
	return rewrite(rec, func(p *spool.DigestPosition) error { p.UpTo = newID(p.UpTo); return nil })
}

// nameID returns the message ID at the end of a record's name, or 0 if the name is too short.
func nameID(rec *Record) mail.ID {
	if len(rec.Name) < 8 {
		return 0
	}
	return mail.ID(binary.BigEndian.Uint64(rec.Name[len(rec.Name)-8:]))
}

func mapName(rec *Record, newID idMap) error {
	rec.Name = binary.BigEndian.AppendUint64(bytes.Clone(rec.Name[:len(rec.Name)-8]), uint64(newID(nameID(rec))))
	return nil
}

func bodyOf(m *spool.Message) Body { return Body{ID: m.Body, Size: m.BodySize()} }

// decodeMail is decode for the record of a message, with an error that names the message.
func decodeMail[T any](rec *Record) (value T, err error) {
	if err := kv.Decode(rec.Value, &value); err != nil {
		return value, mail.Failf(mail.Broken, "the record of message %s is damaged; check the node with: bsmtpd spool verify", nameID(rec))
	}
	return value, nil
}

func messageBody(rec *Record) (Body, error) {
	m, err := decodeMail[spool.Message](rec)
	return bodyOf(&m), err
}

func trashBody(rec *Record) (Body, error) {
	e, err := decodeMail[spool.TrashEntry](rec)
	return bodyOf(&e.Message), err
}

func (q queue) exportMessage(x *Exporter, rec *Record) error {
	m, err := decodeMail[spool.Message](rec)
	if id := rulebook.HoldingRule(m.Hold); id != 0 {
		x.RuleHolds[id]++
	}
	x.prepareMessage(&m, nameID(rec))
	x.Contents.ofQueue(q(x.login)).add(m.Size)
	rec.Value = kv.Encode(m)
	return err
}

func exportTrash(x *Exporter, rec *Record) error {
	e, err := decodeMail[spool.TrashEntry](rec)
	x.prepareMessage(&e.Message, nameID(rec))
	e.DSN = spool.DSNUnrecorded // see exportQueue
	x.Contents.Deleted.add(e.Message.Size)
	rec.Value = kv.Encode(e)
	return err
}

// prepareMessage records how this cluster has presented a message, unless it came from another one. It omits the
// deferrals and causes (see exportQueue), which are then derived from the last replies.
func (x *Exporter) prepareMessage(m *spool.Message, id mail.ID) {
	m.Authenticated = false // the sender need not be a customer of the destination
	m.ClearFaults()
	for i := range m.To {
		if m.To[i].Deferral.Skipped { // it must still count as untried
			m.To[i].LastReply = mail.Reply{}
		}
		m.To[i].Deferral = spool.Deferral{}
	}
	if m.Origin == nil {
		m.Origin = &spool.Origin{ID: id, Signed: x.signer.SignsInMailbox(m.PrependHeaders, m.Arrived)}
	}
}

// localize gives an imported message its place, body and hold in this cluster.
func (im *importer) localize(m *spool.Message, q queue, rec *Record) error {
	if m.OriginalTo != "" {
		if err := im.checkProtocol(spool.OriginalToVersion); err != nil {
			return err
		}
	}
	if m.HasForwarding() {
		if err := im.checkProtocol(spool.ForwardingVersion); err != nil {
			return err
		}
	}
	if m.Hold != nil && m.Hold.Rule != 0 {
		if err := im.checkProtocol(spool.RuleHoldVersion); err != nil {
			return err
		}
	}
	if m.UsesRescan() {
		if err := im.checkProtocol(spool.RescanVersion); err != nil {
			return err
		}
	}
	m.Queue, m.ID = q(im.login), nameID(rec)
	if m.ID == 0 || m.Size < 0 || m.SkipBytes < 0 || m.SkipBytes > m.BodySize() {
		return mail.Failf(mail.Invalid, "a message in %s is invalid", m.Queue)
	}
	local, err := Reader{R: im.Tx}.LocalBody(im.ref, bodyOf(m))
	if err == nil && local == 0 {
		err = mail.Failf(mail.NotFound, "body %s of a message in %s has not been staged", m.Body, m.Queue)
	}
	m.Body = local
	if id := rulebook.HoldingRule(m.Hold); im.Rules[id] != 0 {
		m.Hold.By = im.Rules[id].String()
	} else if id != 0 {
		rulebook.DetachHold(m.Hold)
	}
	return err
}

func (q queue) putMessage(im *importer, _ *kind, rec *Record) error {
	m, err := decodeMail[spool.Message](rec)
	if err == nil {
		err = im.localize(&m, q, rec)
	}
	if err != nil {
		return err
	}
	return im.ImportMessage(&m)
}

func (q queue) putTrash(im *importer, _ *kind, rec *Record) error {
	e, err := decodeMail[spool.TrashEntry](rec)
	if err == nil {
		err = im.localize(&e.Message, q, rec)
	}
	if err != nil {
		return err
	}
	im.Manifest.Contents.Deleted.add(e.Message.Size)
	return im.ImportTrash(e)
}

func (q queue) dropMessage(w *writer, k *kind, rec *Record) error {
	m, err := decodeMail[spool.Message](rec)
	if err != nil || !k.allows(rec.Name) {
		return kv.SetAside(w.Tx, k.key(w.login, rec.Name), int64(w.Now))
	}
	m.Queue, m.ID = q(w.login), nameID(rec)
	return w.DropMessage(&m)
}

func (q queue) dropTrash(w *writer, k *kind, rec *Record) error {
	e, err := decodeMail[spool.TrashEntry](rec)
	if err != nil || !k.allows(rec.Name) {
		return kv.SetAside(w.Tx, k.key(w.login, rec.Name), int64(w.Now))
	}
	e.Message.Queue, e.Message.ID = q(w.login), nameID(rec)
	return w.DropTrash(e)
}

func exportFolder(x *Exporter, rec *Record) (err error) {
	rec.Value, err = folders.Reader{R: x.r}.ExportFolder(rec.Value)
	return err
}

func putFolder(im *importer, k *kind, rec *Record) (err error) {
	rec.Value, err = folders.Reader{R: im.Tx}.ImportFolder(rec.Value)
	return cmp.Or(err, im.set(k, rec))
}

func mapEntry(rec *Record, newID idMap) error {
	return rewrite(rec, func(e *folders.Entry) error { e.ID = newID(e.ID); return nil })
}

func mapEntryRefs(rec *Record, newID idMap) (err error) {
	rec.Value, err = folders.MapRefIDs(rec.Value, newID)
	return cmp.Or(err, mapName(rec, newID))
}

func mapIndexProgress(rec *Record, newID idMap) (err error) {
	rec.Value, err = folders.MapProgressID(rec.Value, newID)
	return err
}

func mapImported(rec *Record, newID idMap) error {
	return rewrite(rec, func(m *folders.Imported) error { m.ID = newID(m.ID); return nil })
}

// attemptID decodes the name of a record in an account's history index. The ID is 0 if the name is malformed.
func attemptID(rec *Record) (id history.AttemptID) {
	switch len(rec.Name) {
	case 8 + 2:
		if id.Seq = binary.BigEndian.Uint16(rec.Name[8:]); id.Seq == 0 {
			return id
		}
		fallthrough
	case 8:
		id.ID = mail.ID(^binary.BigEndian.Uint64(rec.Name))
	}
	return id
}

// exportAttempt omits the attempts that were refused after the export began.
func exportAttempt(x *Exporter, rec *Record) error {
	id := attemptID(rec)
	if !x.hasID(id.ID) {
		return errSkip
	}
	m, err := history.Reader{R: x.r}.Export(x.login, id)
	if m == nil {
		return cmp.Or(err, errSkip)
	}
	rec.Value = kv.Encode(m)
	x.Contents.History++
	return nil
}

func mapAttempt(rec *Record, newID idMap) error {
	id := attemptID(rec).ID
	if id == 0 {
		return errSkip
	}
	rec.Name = append(binary.BigEndian.AppendUint64(nil, ^uint64(newID(id))), rec.Name[8:]...)
	return nil
}

func putAttempt(im *importer, _ *kind, rec *Record) error {
	m, err := decode[history.Moved](rec)
	if err != nil {
		return err
	}
	im.Manifest.Contents.History++
	return im.History.Import(im.login, attemptID(rec), im.assigned, m)
}

func dropAttempt(w *writer, k *kind, rec *Record) error {
	return cmp.Or(w.History.Drop(w.login, attemptID(rec)), w.delete(k, rec))
}

func countsKey(day []byte, login mail.Login) []byte {
	return []byte(history.CountsRecords.Prefix + string(day) + string(login))
}

// listCounts returns the account's statistics, named by their day. It reads two records for each day.
func listCounts(a *account) (days []Record, err error) {
	prefix := history.CountsRecords.Prefix
	keys := kv.Prefix(prefix)
	for {
		first, err := kv.Keys(a.r, keys, 1)
		if err != nil || len(first) == 0 || len(first[0]) < len(prefix)+4 {
			return days, err
		}
		day := first[0][len(prefix):][:4]
		v, err := a.r.Get(countsKey(day, a.login))
		if err != nil {
			return nil, err
		}
		if v != nil {
			days = append(days, Record{Name: day, Value: v})
		}
		if keys.From = kv.PrefixEnd(countsKey(day, "")); bytes.Compare(keys.From, keys.To) >= 0 {
			return days, nil
		}
	}
}

func putCounts(im *importer, _ *kind, rec *Record) error {
	return im.Tx.Set(countsKey(rec.Name, im.login), rec.Value)
}

func dropCounts(w *writer, _ *kind, rec *Record) error {
	return w.Tx.Delete(countsKey(rec.Name, w.login))
}
