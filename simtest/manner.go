package simtest

import (
	"crypto/tls"
	"time"
)

// Manner is how a mail server behaves. The zero Manner is a good server.
type Manner struct {
	Plain   bool // knows HELO only
	Slow    bool // ESMTP without PIPELINING and CHUNKING
	PIX     bool // behind a PIX firewall with "fixup"
	PerConn int  // messages on a connection, then 421; 0: any number
	Delay   time.Duration
	Grey    time.Duration // greylisting: how long a new sender and recipient get a 451 reply

	// At these stages of the dialogue it does not go on as it should, by
	// chance: Chance 0 is always.
	Hang   string
	Drop   string
	Say    map[string]string // a reply in place of the right one
	Chance float64

	NoUsers bool   // a newly installed server: it knows only its postmaster
	Except  string // and this address

	SevenBit   bool        // it rejects messages with 8-bit data
	TLS        *tls.Config // it offers STARTTLS; nil if it does not
	RequireTLS bool        // it offers REQUIRETLS under TLS

	Forge bool // a message is lost behind its back, and said to be kept; by Chance
}

// The stages.
const (
	atConnect = "connect"
	atHello   = "EHLO"
	atMail    = "MAIL"
	atRcpt    = "RCPT"
	atData    = "DATA"
	atBody    = "body"   // in the middle of it
	atDot     = "."      // the message has come, and is not kept
	atKept    = "kept"   // it is kept, and the reply not given
	atQuit    = "QUIT"   // after which all is well
	atGreet   = "banner" // before it
)
