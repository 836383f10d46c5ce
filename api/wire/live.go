package wire

import (
	"net/url"
	"strconv"
	"time"

	"bsmtpd/mail"
)

// TraceQuery says which SMTP sessions are shown, and for how long. Each of client, account and address that is given must hold.
type TraceQuery struct {
	Client   string `query:"client" doc:"the other side's IP address, or its network: who connects, or the server that mail is handed to"`
	Account  string `query:"account" doc:"login of a customer who sends, logs in, or gets mail"`
	Address  string `query:"address" doc:"a sender or a recipient, or the domain of one"`
	For      string `query:"for" doc:"it ends after this time: 1h unless given, 24h at most"`
	Sessions int    `query:"sessions" minimum:"0" doc:"it ends when so many sessions have; 0: any number"`
}

// Values are the same as a URL has it.
func (q TraceQuery) Values() url.Values {
	v := url.Values{"sessions": {strconv.Itoa(q.Sessions)}}
	for name, value := range map[string]string{"client": q.Client, "account": q.Account, "address": q.Address, "for": q.For} {
		if value != "" {
			v.Set(name, value)
		}
	}
	return v
}

// The kinds of a TraceLine.
const (
	TraceOpen    = "open"    // a session is shown from here on
	TraceClient  = "client"  // what the SMTP client said: the other side at the edge, this server in a push
	TraceServer  = "server"  // what the SMTP server said
	TraceNote    = "note"    // what else happened in it
	TraceClose   = "close"   // it is over
	TraceNode    = "node"    // a node's sessions are seen from here on, or are not
	TraceDropped = "dropped" // the reader was too slow for some lines
	TraceEnd     = "end"     // the last line
)

// TraceLine is one line of a trace.
type TraceLine struct {
	At      time.Time `json:"at" doc:"by the clock of its node"`
	Node    string    `json:"node"`
	Session uint64    `json:"session,omitempty" doc:"its number on that node"`
	Kind    string    `json:"kind" enum:"open,client,server,note,close,node,dropped,end"`
	Text    string    `json:"text" doc:"printable characters only; never a secret, nor text of a message"`
	Dropped int64     `json:"dropped,omitempty" doc:"lines"`
}

// Mark stands before the text where people read it.
func (l TraceLine) Mark() string {
	switch l.Kind {
	case TraceClient:
		return "C:"
	case TraceServer:
		return "S:"
	case TraceNote:
		return "--"
	}
	return "=="
}

// Live is what the nodes do at this moment.
type Live struct {
	Node  string     `json:"node" doc:"the one that was asked"`
	Nodes []LiveNode `json:"nodes" doc:"by name"`
}

// LiveNode is what one of them does.
type LiveNode struct {
	Node     string        `json:"node"`
	Unseen   string        `json:"unseen,omitempty" doc:"why nothing is known of it: it does not answer, or its build is older"`
	At       time.Time     `json:"at,omitzero"`
	Started  time.Time     `json:"started,omitzero" doc:"since then it counts"`
	Counts   LiveCounts    `json:"counts"`
	In       int           `json:"in" doc:"sessions that others have opened"`
	Out      int           `json:"out" doc:"sessions that push or deliver"`
	Sessions []LiveSession `json:"sessions,omitempty" doc:"the oldest first, at most 200"`
}

// LiveCounts only grow while a node runs.
type LiveCounts struct {
	In       int64 `json:"in" doc:"messages that were accepted"`
	Out      int64 `json:"out" doc:"recipients that were handed over"`
	Refused  int64 `json:"refused" doc:"senders, recipients and messages that were refused, for good or for now"`
	Deferred int64 `json:"deferred" doc:"recipients that another server has put off"`
}

// LiveSession is an SMTP session that is open.
type LiveSession struct {
	Node     string     `json:"node"`
	Session  uint64     `json:"session"`
	Out      bool       `json:"out,omitempty" doc:"this server hands mail over"`
	Via      string     `json:"via" doc:"the listener (smtpd, relay, relay.odmr), or the queue that is sent"`
	Peer     string     `json:"peer,omitempty" doc:"the other side's address"`
	Account  mail.Login `json:"account,omitempty" doc:"whom it was last about"`
	Since    time.Time  `json:"since"`
	Doing    string     `json:"doing" doc:"in words, or the last command"`
	Messages int        `json:"messages" doc:"accepted so far, or begun to be sent"`
}
