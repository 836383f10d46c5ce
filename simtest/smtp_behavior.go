package simtest

import (
	"crypto/tls"
	"time"
)

// Behavior is how a mail server behaves. The zero Manner is a good server.
type Behavior struct {
	HELOOnly     bool // knows HELO only
	NoPipelining bool // ESMTP without PIPELINING and CHUNKING
	PIX          bool // behind a PIX firewall with "fixup"
	MaxPerConn   int  // messages on a connection, then 421; 0: any number
	Delay        time.Duration
	Greylist     time.Duration // greylisting: how long a new sender and recipient get a 451 reply

	// At these stages of the dialogue it does not go on as it should, by
	// chance: Chance 0 is always.
	HangAt      string
	DropAt      string
	Replies     map[string]string // a reply in place of the right one
	Probability float64

	NoUsers   bool   // a newly installed server: it knows only its postmaster
	KnownUser string // and this address

	SevenBit   bool        // it rejects messages with 8-bit data
	TLS        *tls.Config // it offers STARTTLS; nil if it does not
	RequireTLS bool        // it offers REQUIRETLS under TLS

	DiscardSilently bool // a message is lost behind its back, and said to be kept; by Chance
}

// The stages.
const (
	stageConnect   = "connect"
	stageHello     = "EHLO"
	stageMail      = "MAIL"
	stageRcpt      = "RCPT"
	stageData      = "DATA"
	stageBody      = "body"   // in the middle of it
	stageEndOfData = "."      // the message has come, and is not kept
	stageStored    = "kept"   // it is kept, and the reply not given
	stageQuit      = "QUIT"   // after which all is well
	stageGreeting  = "banner" // before it
)
