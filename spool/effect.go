package spool

import "bsmtpd/mail"

// Effect signals that a command has created work. A lost effect only delays the work, because the work is also
// stored in records, such as those returned by Reader.Due and Reader.PendingDSNs.
type Effect struct {
	Kind  EffectKind
	Queue QueueName
	Cause Cause
	Login mail.Login
	Text  string // for EffectDamaged, the error; for EffectReputation, which of Login's servers
}

// EffectKind is the kind of work that an Effect signals.
type EffectKind uint8

// The kinds of effect.
const (
	EffectDue        EffectKind = iota // Queue is due now (with CauseFastRetry and CauseBackoff, at Queue.Next), or its session has new mail
	EffectPendingDSN                   // a DSN or a delivery problem notice is pending
	EffectStop                         // Queue's running session must stop after its current message
	EffectResumed                      // a suspension was lifted, so postponed queues can be tried

	// EffectDamaged reports an undecodable record that was set aside or skipped. An operator should inspect it (see
	// Reader.DamagedRecords).
	EffectDamaged

	EffectReputation  // the reputation of a customer's server changed; see package relay
	EffectSenderAlarm // a burst alarm is pending, or a spam run has changed; see package relay

	EffectPort25 // a customer's exceptions or blocks may have changed; see package port25

	EffectFolders       // Login's folders changed; see package spool/folders
	EffectMailboxGrowth // Login's mailbox reached a multiple of MailboxGrowthStep messages

	EffectMirror // a mirror key was added or removed; see package account/mirror/catalog

	EffectForward // Login has moved to another cluster, and may have mail to forward; see package account/move

	EffectRules // an operator rule was added or has ended; see package rulebook

	EffectEvents // Login has a new event, or its webhooks changed; see package events

	EffectAbortStalled // Queue's running session must give up a connection that makes no progress
	EffectRecall       // Queue's running session must confirm the recalls in its claim

	EffectTraining // the classifier was trained for Login, or for all accounts if Login is empty; see package filter/rescan

	EffectQuota // a quota warning is due for Login, or the default quota has dropped if Login is empty
)

// MailboxGrowthStep is the number of messages by which a mailbox grows between two EffectMailboxGrowth effects.
const MailboxGrowthStep = 1000
