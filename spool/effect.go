package spool

import "bsmtpd/mail"

// Effect is a hint that a row now asks for work. Losing one loses nothing: the
// work stands in rows, which Due and Owed read.
type Effect struct {
	Kind  EffectKind
	Queue QueueName
	Cause Cause
	Login mail.Login
	Text  string // of EffectDamaged: what is damaged, and how; of EffectReputation: which server of Login
}

// EffectKind is what is to be done.
type EffectKind uint8

// The effects.
const (
	EffectDue        EffectKind = iota // Queue is due now, or has new mail for the session at work
	EffectPendingDSN                   // a bounce is owed
	EffectStop                         // the session at work on Queue is to end after the message in flight
	EffectResumed                      // delivery is not suspended any more: what was put off may be tried

	// A row did not decode and was set aside, or is passed over: somebody is to
	// look at it (Reader.Aside).
	EffectDamaged

	EffectReputation // how far a customer's server is trusted is another now: see package relay

	EffectPort25 // what is open or blocked for a customer may be another: see package port25

	EffectFolders       // something is another in the folders of Login: see package spool/folders
	EffectMailboxGrowth // the mailbox of Login has another MailboxGrowthStep messages

	EffectMirror // a mirror has a new key, or none any more: see package account/mirror/catalog

	EffectRules // there is another rule, or one has ended: see package rulebook

	EffectEvents // Login has a new event, or something is otherwise with its webhooks: see package events
)

// MailboxGrowthStep is of how many messages in a mailbox there is one EffectMailboxGrowth.
const MailboxGrowthStep = 1000
