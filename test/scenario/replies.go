package scenario

import "strings"

// Step is a point in an SMTP session at which the server replies.
type Step string

// The steps. With CHUNKING, the server replies to both Data and EndOfData after the last chunk.
const (
	Greeting  Step = "greeting"
	Mail      Step = "MAIL"
	Rcpt      Step = "RCPT"
	Data      Step = "DATA"
	Body      Step = "body" // the transfer of the data, which has no reply but can be cut off
	EndOfData Step = "end of data"
)

// Refusal is an error reply and the step at which it is sent. The server replaces ADDRESS with the recipient, and
// disconnects after a 421.
type Refusal struct {
	At    Step
	Reply string
}

func (r Refusal) isRejection() bool { return strings.HasPrefix(r.Reply, "5") }

// isTemporary reports whether r is a 4xx reply or a reset.
func (r Refusal) isTemporary() bool { return r.Reply != "" && !r.isRejection() }

// endsSession reports whether the server disconnects with a reply.
func endsSession(reply string) bool { return reply == Reset || strings.HasPrefix(reply, "421") }

// Reset in place of a reply resets the connection.
const Reset = "(reset)"

// MailboxFull is the reply of Postfix with Dovecot's quota service.
const MailboxFull = "452 4.2.2 <ADDRESS>: Recipient address rejected: Quota exceeded (mailbox for user is full)"

const (
	unexplained   = "451 Temporary local problem - please try later"                                         // Exim
	unknownUser   = "550 5.1.1 <ADDRESS>: Recipient address rejected: User unknown in local recipient table" // Postfix
	tooManyErrors = "421 4.7.0 customer.example Error: too many errors"                                      // Postfix
	spam          = "554 5.7.1 Spam message rejected"                                                        // Rspamd
	tooLarge      = "552 Too much mail data"                                                                 // RFC 5321 section 4.5.3.1.9

	gmailRate = "The user you are trying to contact is receiving mail at a rate that prevents additional messages from being delivered."
)

var connectionRefusals = []Refusal{
	{Greeting, "421 4.7.0 customer.example Error: too many connections from 198.51.100.1"}, // Postfix
	{Greeting, "554 5.7.0 Too many connections"},
	{Greeting, Reset},
	{Mail, "421 4.3.2 The maximum number of concurrent connections has exceeded a limit"}, // Exchange
	{Mail, unexplained},
	{Rcpt, unexplained},
	{Rcpt, "550 5.7.0 Too many connections"},
}

var connRateRefusals = []Refusal{
	{Greeting, Reset}, // Stalwart
	{Greeting, "421 4.7.0 customer.example Error: too many connections from 198.51.100.1"}, // Postfix
}

var spfRefusals = []Refusal{
	{Mail, "550 5.7.23 SPF validation failed."}, // Stalwart
	{Rcpt, "550 5.7.23 <ADDRESS>: Recipient address rejected: Message rejected due to: SPF fail - not authorized."}, // policyd-spf
	{EndOfData, "550 5.7.1 rejected by DMARC policy for bank.example"},                                              // OpenDMARC
}

var connMessageRefusals = []Refusal{
	{Data, "452 4.4.5 Maximum number of messages per session exceeded."}, // Stalwart
	{Mail, "452 4.5.3 Too many recipients: Too many messages sent"},      // OpenSMTPD
	{Mail, "421 too many messages in this connection"},                   // Exim
	{Mail, unexplained},
}

var connByteRefusals = []Refusal{
	{EndOfData, "552 4.3.1 Session size exceeds fixed maximum session size"},    // Microsoft IIS
	{EndOfData, "452 4.7.28 customer.example Session exceeded transfer quota."}, // Stalwart
	{EndOfData, unexplained},
}

var clientRateRefusals = []Refusal{
	{Mail, "450 4.7.1 Error: too much mail from 198.51.100.1"},                                    // Postfix
	{Rcpt, "450 4.7.1 Error: too many recipients from 198.51.100.1"},                              // Postfix
	{Mail, "421 4.4.2 Message submission rate for this client has exceeded the configured limit"}, // Exchange
	{Rcpt, "554 5.7.1 <ADDRESS>: Recipient address rejected: Rate limit exceeded"},                // a Postfix policy service
	{EndOfData, unexplained},
}

var userRateRefusals = []Refusal{
	{Rcpt, "450 4.2.1 " + gmailRate},
	{Rcpt, "550 5.2.1 " + gmailRate},
	{Rcpt, "550 5.2.122 Recipient's per hour message receive limit exceeded"}, // Microsoft 365
	{Rcpt, unexplained},
}

var startRefusals = []Refusal{
	{Greeting, Reset},
	{Greeting, "421 customer.example Service unavailable - try again later"}, // Postfix
	{Mail, "451 4.7.1 Service unavailable - try again later"},                // Postfix without its milter
	{Rcpt, unexplained},
}

var userRefusals = []Refusal{{Rcpt, MailboxFull}, {Rcpt, unexplained}}

var senderRefusals = []Refusal{
	{Mail, "452 4.4.5 Rate limit exceeded, try again later."}, // Stalwart
	{Rcpt, "452 4.4.5 Rate limit exceeded, try again later."},
	{EndOfData, "421 4.7.28 Too much unsolicited mail from this domain"},
}

var breakdownRefusals = []Refusal{
	{Mail, "550 5.7.1 Command rejected"}, // Postfix with a milter
	{Rcpt, unknownUser},
	{Rcpt, "554 5.3.0 The database query failed"},
	{EndOfData, spam},
	{EndOfData, "554 5.3.0 The filter exited with status 1"},
}

var messageRejections = []Refusal{
	{Rcpt, "550 5.1.0 Sender address rejected: User unknown"}, // Postfix
	{EndOfData, spam},
}

var dataRefusals = []Refusal{
	{Body, Reset},
	{EndOfData, Reset},
	{EndOfData, unexplained},
	{EndOfData, "421 4.3.0 The scanner timed out"},
	{EndOfData, tooLarge},
}

var greylistRefusals = []Refusal{
	{Rcpt, "450 4.2.0 <ADDRESS>: Recipient address rejected: Greylisted"}, // Postgrey
	{EndOfData, "451 4.7.1 Try again later"},                              // Rspamd
}
