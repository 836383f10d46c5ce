package spool

import (
	"slices"

	"bsmtpd/mail"
)

// Placement records the folder, flags and date of one recipient's copy while the message is in the
// trash. Package spool/folders gives the fields their meaning.
type Placement struct {
	To       mail.Address `cbor:"1,keyasint"`
	Date     mail.Time    `cbor:"2,keyasint"` // IMAP's INTERNALDATE
	Flags    uint8        `cbor:"3,keyasint,omitempty"`
	Keywords []string     `cbor:"4,keyasint,omitempty"`

	// The folder's name, ID and UIDVALIDITY. An empty name means the folder in which mail arrives.
	Folder   string `cbor:"5,keyasint,omitempty"`
	FolderID uint32 `cbor:"6,keyasint,omitempty"`
	Validity uint32 `cbor:"7,keyasint,omitempty"`
}

// FolderIndex saves and restores the folder entries of messages that pass through the trash.
type FolderIndex interface {
	// Placements returns the placements of a message that is still in its queue. It omits
	// copies that are as they arrived.
	Placements(msg *Message) ([]Placement, error)

	// RestorePlacements is called just before a message is written back to its queue.
	RestorePlacements(it Item, placements []Placement, deleted bool) error
}

// recordPlacements saves the placements of r's recipients. They must still be in their queue.
func (r *Removed) recordPlacements(m *Moves) error {
	if m.Folders == nil || !r.Message.Queue.Collected() || !m.Since(14) {
		return nil
	}
	var err error
	r.Placements, err = m.Folders.Placements(&r.Message)
	return err
}

// restorePlacements prepares the folder entries of a message that is restored into queue q.
func (r *Removed) restorePlacements(m *Moves, q QueueName) error {
	if m.Folders == nil || len(r.Placements) == 0 || !m.Since(14) {
		return nil
	}
	return m.Folders.RestorePlacements(Item{Queue: q, ID: r.Message.ID}, r.Placements, r.Message.Queue.IsDeleted())
}

// merge adds an earlier trash record of the same message to r.
func (r *Removed) merge(earlier *Removed, keepHold bool) {
	if r.Message.Queue.IsDeleted() { // an address can be added to a mailbox message again after it was deleted
		again := addressSet(r.Message.To)
		earlier.Message.To = slices.DeleteFunc(earlier.Message.To, func(to Recipient) bool { return again[to.Address] })
		earlier.Placements = slices.DeleteFunc(earlier.Placements, func(p Placement) bool { return again[p.To] })
	}
	r.Message.To = append(earlier.Message.To, r.Message.To...)
	r.Returned = append(earlier.Returned, r.Returned...)
	r.Placements = append(earlier.Placements, r.Placements...)
	if keepHold && r.Message.Hold == nil {
		r.Message.Hold = earlier.Message.Hold
	}
}

func addressSet(to []Recipient) map[mail.Address]bool {
	set := make(map[mail.Address]bool, len(to))
	for i := range to {
		set[to[i].Address] = true
	}
	return set
}
