package events

import "bsmtpd/internal/record"

const (
	globalKey     = "evtA/" // GlobalState; present once any feed has been enabled
	hookPrefix    = "evtH/" // Hook
	attemptPrefix = "evtC/" // Attempt; the slots form a ring buffer
	feedPrefix    = "evtF/" // Feed
	eventPrefix   = "evtE/" // Event

	kindName = "events and webhooks"
)

// RecordKinds declares the records of this package.
//
// Outbound mail can add events while an account is exported, so a position is listed before what it points to.
var RecordKinds = record.Kinds{
	record.OfCluster(globalKey, "", kindName, 13, record.Reported),
	record.OfAccount(hookPrefix, "<login>\x00<hook:8>", kindName, 13, record.CleanedUp, record.Copied, record.NotRestored, record.Reported),
	AttemptRecords,
	FeedRecords,
	record.OfAccount(eventPrefix, "<login>\x00<number:8>", kindName, 13, record.Expires, record.Copied, record.NotRestored, record.Expendable("events")),
}

// FeedRecords is the kind of the feeds.
var FeedRecords = record.OfAccount(feedPrefix, "<login>", kindName, 13, record.Expires, record.Copied, record.NotRestored, record.Reported)

// AttemptRecords is the kind of the delivery attempts of webhooks.
var AttemptRecords = record.OfAccount(attemptPrefix, "<login>\x00<hook:8><slot:8>", kindName, 13,
	record.CleanedUp, record.Copied, record.NotRestored, record.Expendable("events"))
