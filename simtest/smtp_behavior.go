package simtest

import (
	"crypto/tls"
	"time"
)

// Behavior configures the features and faults of a Server. The zero value is a well-behaved server.
type Behavior struct {
	HELOOnly     bool   // rejects EHLO
	NoPipelining bool   // ESMTP without PIPELINING and CHUNKING
	PIX          bool   // behind a PIX firewall with "fixup"
	MaxPerConn   int    // messages per connection before a 421 reply; 0 for unlimited
	LimitReply   string // replaces that reply, and leaves the connection open
	MaxPerMinute int    // messages per minute before a 421 reply; 0 for unlimited
	Delay        time.Duration
	Greylist     time.Duration // greylisting: how long a new sender and recipient get a 451 reply

	// HangAt and DropAt name the SMTP stage at which the server hangs or drops the connection. These faults and
	// Replies occur with the given Probability, where 0 means always.
	HangAt      string
	DropAt      string
	Replies     map[string]string // replacements for the normal reply, by stage
	Probability float64

	NoUsers   bool   // a newly installed server whose only user is postmaster
	KnownUser string // one more address that exists despite NoUsers

	SevenBit   bool        // rejects messages with 8-bit data
	TLS        *tls.Config // if not nil, the server offers STARTTLS
	RequireTLS bool        // offers REQUIRETLS on TLS connections

	DiscardSilently bool // acknowledges messages without storing them, subject to Probability
}

// Stages of an SMTP session at which faults can be injected.
const (
	stageConnect   = "connect"
	stageHello     = "EHLO"
	stageMail      = "MAIL"
	stageRcpt      = "RCPT"
	stageData      = "DATA"
	stageBody      = "body"   // in the middle of the message data
	stageEndOfData = "."      // the message is received but not yet stored
	stageStored    = "kept"   // the message is stored but not yet acknowledged
	stageQuit      = "QUIT"   // all transactions are complete
	stageGreeting  = "banner" // before the greeting is sent
)
