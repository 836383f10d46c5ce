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

	// The folder's name, ID and UIDVALIDITY. An empty name means the default folder, or Junk if AutoFiled.
	Folder      string `cbor:"5,keyasint,omitempty"`
	FolderID    uint32 `cbor:"6,keyasint,omitempty"`
	UIDValidity uint32 `cbor:"7,keyasint,omitempty"`

	AutoFiled bool `cbor:"8,keyasint,omitempty"` // see folders.Entry; since protocol version 23
}

// FolderIndex saves and restores the folder entries of messages that pass through the trash.
type FolderIndex interface {
	// Placements returns the placements of a message that is still in its queue. It omits
	// copies that are as they arrived.
	Placements(msg *Message) ([]Placement, error)

	// RestorePlacements is called just before a message is written back to its queue.
	RestorePlacements(it Item, placements []Placement, deleted bool) error
}

// recordPlacements saves the placements of e's recipients. They must still be in their queue.
func (e *TrashEntry) recordPlacements(txn *Txn) error {
	if txn.Folders == nil || !e.Message.Queue.IsFetchable() || !txn.Since(14) {
		return nil
	}
	var err error
	e.Placements, err = txn.Folders.Placements(&e.Message)
	return err
}

// restorePlacements prepares the folder entries of a message that is restored into queue q.
func (e *TrashEntry) restorePlacements(txn *Txn, q QueueName) error {
	if txn.Folders == nil || len(e.Placements) == 0 || !txn.Since(14) {
		return nil
	}
	return txn.Folders.RestorePlacements(Item{Queue: q, ID: e.Message.ID}, e.Placements, e.Message.Queue.IsDeleted())
}

// merge adds an earlier trash record of the same message to e.
func (e *TrashEntry) merge(earlier *TrashEntry, keepHold bool) {
	if e.Message.Queue.IsDeleted() { // an address can be added to a mailbox message again after it was deleted
		present := addressSet(e.Message.To)
		earlier.Message.To = slices.DeleteFunc(earlier.Message.To, func(to Recipient) bool { return present[to.Address] })
		earlier.Placements = slices.DeleteFunc(earlier.Placements, func(p Placement) bool { return present[p.To] })
	}
	e.Message.To = append(earlier.Message.To, e.Message.To...)
	e.Bounced = append(earlier.Bounced, e.Bounced...)
	e.Placements = append(earlier.Placements, e.Placements...)
	if keepHold && earlier.Message.Hold.Outranks(e.Message.Hold) {
		e.Message.Hold = earlier.Message.Hold
	}
}

func addressSet(to []Recipient) map[mail.Address]bool {
	set := make(map[mail.Address]bool, len(to))
	for i := range to {
		set[to[i].Address] = true
	}
	return set
}
