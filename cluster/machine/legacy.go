package machine

import (
	"errors"
	"maps"
	"slices"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// This file holds the commands that stored mail before protocol version 23. They are kept for the replay of logs. Do not
// extend them: add a field to intake.Message. It also recognizes the one old command that cannot be replayed.

// ErrDowngrade is the cause of the BugError for the command with which releases up to 1.2.0 returned to protocol
// version 1. It rewrote most records, and this build cannot apply it.
var ErrDowngrade = errors.New("this release cannot apply a downgrade to protocol version 1")

// FindDowngrade returns the error for a log entry that has the command of ErrDowngrade, or else nil.
func FindDowngrade(index uint64, entry []byte) *BugError {
	const lastProtocol = 25 // of release 1.2.0
	if len(entry) > 0 && entry[0] > lastProtocol {
		return nil
	}
	_, cmds, _ := decodeEntry(entry)
	place := slices.IndexFunc(cmds, func(c Command) bool { return c.kind == kindDowngrade })
	if place < 0 {
		return nil
	}
	return &BugError{Entry: index, Command: cmds[place].name(), Place: place, Err: ErrDowngrade}
}

// withLegacyCommands adds the old commands to the table.
func withLegacyCommands(table map[Kind]commandSpec) map[Kind]commandSpec {
	maps.Copy(table, map[Kind]commandSpec{
		// Protocol version 22 uses these.
		1:   {1, 1, newMail, handleLegacy(noticeMessage, 0)},
		70:  {1, 6, newMail, handleLegacy(EnqueueRelayed.message, 0)},
		214: {1, 14, newMail, handleLegacy(withRules(Resend.message), 0)},
		215: {1, 14, newMail, handleLegacy(withRules(reroutedMessage), 0)},
		230: {1, 14, newMail, handleLegacy(withRules(Requeue.message), 0)},
		415: {1, 21, newMail, handleLegacy(withRules(EnqueueForwarded.message), 0)},
		425: {1, 22, newMail, handleLegacy(withRules(EnqueueWithCopies.message), 0)},

		// Only older builds propose these.
		50:  {1, 4, newMail, handleLegacy(EnqueueFiltered.message, countUsage)},
		94:  {1, 6, newMail, handleLegacy(EnqueuePickup.message, 0)},
		141: {1, 12, newMail, handleLegacy(EnqueueMirrored.message, checkRules|countVerdicts|countMissed)},
		145: {1, 12, newMail, handleLegacy(Resend.message, checkRules|holdOnly)},
		184: {1, 13, newMail, handleLegacy(EnqueueWithRules.message, checkRules|countVerdicts|countMissed)},
		210: {1, 14, newMail, handleLegacy(withRules(EnqueueMirrored.message), countVerdicts)},
		280: {1, 17, newMail, handleLegacy(withRules(EnqueueTraced.message), 0)},
		57:  {1, 4, 0, handle[spool.ReleaseQuarantine](releaseQuarantine)},
		126: {1, 9, 0, handle[ForwardQuarantined]((*txn).forwardQuarantined)},
		142: {1, 12, 0, onSpoolNoReply(catalog.StoreCopies.Apply)},
	})
	return table
}

// handleLegacy applies a command as the intake.Message that convert returns, without the steps that it predates.
func handleLegacy[C any](convert func(C) intake.Message, without storeSteps) handler {
	return handleWithBody(func(tx *txn, c C, data []byte) (spool.EnqueueResult, error) {
		m := convert(c)
		return tx.storeMessage(&m, stepsBySource[m.Source]&^without, data)
	})
}

func withRules[C any](convert func(C) intake.Message) func(Screened[C]) intake.Message {
	return func(c Screened[C]) intake.Message {
		m := convert(c.Command)
		m.Rules = c.Rules
		return m
	}
}

func noticeMessage(c spool.Enqueue) intake.Message {
	return intake.Message{Source: intake.Notice, Mail: spool.EnqueueFiltered{Enqueue: c}}
}

func reroutedMessage(c spool.Enqueue) intake.Message {
	return intake.Message{Source: intake.Rerouted, Mail: spool.EnqueueFiltered{Enqueue: c}}
}

// EnqueueFiltered is the old command for a message with a history.
type EnqueueFiltered struct {
	Message spool.EnqueueFiltered `cbor:"1,keyasint"`
	History history.Arrival       `cbor:"2,keyasint"`
}

func (c EnqueueFiltered) message() intake.Message {
	return intake.Message{Source: intake.Report, Mail: c.Message, History: c.History}
}

// EnqueueRelayed is the old command for a message that counts toward usage and sending limits.
type EnqueueRelayed struct {
	Message    spool.EnqueueFiltered `cbor:"1,keyasint"`
	History    history.Arrival       `cbor:"2,keyasint"`
	Submission *relay.Submission     `cbor:"3,keyasint,omitempty"`
}

func (c EnqueueRelayed) message() intake.Message {
	return intake.Message{Source: intake.Report, Mail: c.Message, History: c.History, Submission: c.Submission}
}

// EnqueuePickup is the old command for a message from the maildrop.
type EnqueuePickup struct {
	Relayed EnqueueRelayed `cbor:"1,keyasint"`
	Pickup  relay.Pickup   `cbor:"2,keyasint"`
}

func (c EnqueuePickup) message() intake.Message {
	m := c.Relayed.message()
	m.Pickup = &c.Pickup
	return m
}

// EnqueueMirrored is the old command for a message with staged mirror copies.
type EnqueueMirrored struct {
	Relayed EnqueueRelayed       `cbor:"1,keyasint"`
	Pickup  *relay.Pickup        `cbor:"2,keyasint,omitempty"`
	Copies  []catalog.StagedCopy `cbor:"3,keyasint"`
}

func (c EnqueueMirrored) message() intake.Message {
	m := c.Relayed.message()
	m.Source, m.Pickup, m.MirrorCopies = intake.Client, c.Pickup, c.Copies
	return m
}

// EnqueueWithRules is the old command for a message that operator rules match.
type EnqueueWithRules struct {
	Message EnqueueMirrored  `cbor:"1,keyasint"`
	Matches []rulebook.Match `cbor:"2,keyasint"`
}

func (c EnqueueWithRules) message() intake.Message {
	m := c.Message.message()
	m.Rules.Matches = c.Matches
	return m
}

// EnqueueTraced is the old command for a message with headers for the history and a Received header.
type EnqueueTraced struct {
	Message   EnqueueMirrored `cbor:"1,keyasint"`
	Headers   history.Headers `cbor:"2,keyasint,omitzero"`
	Received  spool.Received  `cbor:"3,keyasint,omitzero"`
	AllOrNone bool            `cbor:"4,keyasint,omitempty"`
}

func (c EnqueueTraced) message() intake.Message {
	m := c.Message.message()
	m.History.Headers, m.Mail.Received, m.Mail.AllOrNone = c.Headers, c.Received, c.AllOrNone
	return m
}

// EnqueueWithCopies is the old command for a message with attached mirror copies.
type EnqueueWithCopies struct {
	Message EnqueueTraced `cbor:"1,keyasint"`
	Sizes   []int         `cbor:"2,keyasint"`
}

func (c EnqueueWithCopies) message() intake.Message {
	m := c.Message.message()
	m.AttachedSizes = c.Sizes
	return m
}

// EnqueueForwarded is the old command for a message that the source of a move has forwarded.
type EnqueueForwarded struct {
	Receipt move.Receipt  `cbor:"1,keyasint"`
	Message EnqueueTraced `cbor:"2,keyasint"`
}

func (c EnqueueForwarded) message() intake.Message {
	m := c.Message.message()
	m.Forwarded = &c.Receipt
	return m
}

// Resend is the old command for a message from a mirror copy.
type Resend struct {
	Mark    catalog.MarkResent    `cbor:"1,keyasint"`
	Message spool.EnqueueFiltered `cbor:"2,keyasint"`
}

func (c Resend) message() intake.Message {
	return intake.Message{Source: intake.Mirror, Mail: c.Message, Resent: &c.Mark}
}

// Requeue is the old command for a message from a diverged node.
type Requeue struct {
	Message EnqueueFiltered `cbor:"1,keyasint"`
	Hold    *spool.Hold     `cbor:"2,keyasint,omitempty"`
}

func (c Requeue) message() intake.Message {
	return intake.Message{Source: intake.Recovered, Mail: c.Message.Message, History: c.Message.History, Hold: c.Hold}
}
