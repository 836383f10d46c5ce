package machine

import (
	"strconv"

	"bsmtpd/filter/rulebook"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// RecordRescan is the command that changes the verdict on a waiting message, records that in its history and queues the
// notice about a virus, atomically. For its errors, see spool.ChangeVerdict.Apply.
type RecordRescan struct {
	Change spool.ChangeVerdict `cbor:"1,keyasint"`
	By     string              `cbor:"2,keyasint,omitempty"` // who has requested the rescan; empty if it is automatic
	Notice spool.Enqueue       `cbor:"3,keyasint"`           // has no Targets if no notice is due
}

func (c RecordRescan) notice() (notice, error) { return newNotice(c.Notice, "a virus notice") }

func (c RecordRescan) record(tx *txn) (send bool, err error) {
	msg, err := c.Change.Apply(&tx.Txn, rulebook.IsUnheldOrSuspended)
	if err != nil {
		return false, err
	}
	if isOnlyRecalled := c.Change.Verdict == spool.FoundVirus && !msg.Hold.IsForVirus(); isOnlyRecalled {
		return false, nil
	}
	e := c.event(&msg)
	if c.By != "" {
		if err := tx.audit(c.By, "queue rescan", string(msg.Queue), msg.ID.String()+": "+e.Text, ""); err != nil {
			return false, err
		}
	}
	if !msg.Tracked {
		return true, nil
	}
	return true, tx.history.RecordEvent(msg.Queue.Login(), msg.ID, e)
}

// event returns the history event with the new verdict on msg.
func (c RecordRescan) event(msg *spool.Message) history.Event {
	e := history.Event{Kind: history.Rescanned, By: c.By}
	for _, r := range msg.To {
		e.To = append(e.To, r.Address)
	}
	score := strconv.FormatFloat(float64(c.Change.Score)/100, 'f', 2, 64)
	switch c.Change.Verdict {
	case spool.FoundSpam:
		e.Text = "tag, score " + score + ": " + c.Change.Reason
		e.Note = history.Note{Kind: history.NoteSpam, Value: score}
	case spool.FoundNotSpam:
		e.Text = "accept, score " + score
		e.Note = history.Note{Kind: history.NoteNotSpam, Value: score}
	case spool.FoundVirus:
		e.Text = "held for the virus " + c.Change.Virus
		e.Note = history.Note{Kind: history.NoteVirus, Value: c.Change.Virus}
	}
	return e
}
