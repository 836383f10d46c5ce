package wire

import (
	"net/netip"
	"time"

	"bsmtpd/mail"
)

// RelayServer is a customer's server that may relay outbound mail.
type RelayServer struct {
	Account mail.Login `json:"account"`
	Server  string     `json:"server" doc:"IP address, or the name of a sending account that logs in as LOGIN/NAME; - represents clients that use the account's own password, and is listed only while untrusted"`
	Note    string     `json:"note,omitempty"`
	Added   time.Time  `json:"added,omitzero" doc:"registration time; absent for an unregistered server that is listed because it is untrusted"`
	By      string     `json:"by,omitempty"`
	ByCode  bool       `json:"by_code,omitempty" doc:"the address was registered by a one-time code, so it cannot relay on a port shared with the MX"`

	Trust *RelayStatus `json:"trust,omitempty"`
}

// PutRelayServer is a request to register a sending server or change its note.
type PutRelayServer struct {
	Note string `json:"note,omitempty" maxLength:"200" doc:"visible to the customer"`
}

// RelayPool lists the source IPs of all nodes for outbound mail.
type RelayPool struct {
	Addresses []PoolAddress `json:"addresses"`
	Missing   []string      `json:"missing,omitempty" doc:"nodes that did not report their IP pool"`
	Open      []string      `json:"open,omitempty" doc:"nodes without an IP pool, which use delivery.source_addresses or the operating system's choice"`
}

// PoolAddress is the status of one source IP in relay.pool.
type PoolAddress struct {
	Node    string     `json:"node,omitempty"`
	Address netip.Addr `json:"address"`
	Name    string     `json:"name,omitempty" doc:"HELO name"`
	For     string     `json:"for" enum:"own,forwards,both"`
	Weight  float64    `json:"weight"`
	Since   time.Time  `json:"since,omitzero" doc:"when the address started sending mail; absent for a long-established address"`

	Own      float64 `json:"own" doc:"this address's current share of the node's customer-originated mail in the same address family"`
	Forwards float64 `json:"forwards" doc:"this address's corresponding share of forwarded mail"`

	Fault string   `json:"fault" enum:"clean,untried,listed,misnamed,blocked,absent" doc:"untried: not yet checked; listed: on a DNSBL; misnamed: the name and PTR record do not match; blocked: blocked by a large receiver; absent: not configured on this host"`
	Why   []string `json:"why,omitempty" doc:"problems found with the address"`
	Lists []string `json:"lists,omitempty" doc:"DNSBLs that list the address"`
}

// RelayStatus is the reputation of a customer's sending server, with the evidence for it.
type RelayStatus struct {
	Status   string          `json:"status" enum:"safe,suspect,unsafe"`
	Since    time.Time       `json:"since,omitzero"`
	Until    time.Time       `json:"until,omitzero" doc:"when a suspect server returns to safe, unless there is new evidence of abuse"`
	By       string          `json:"by,omitempty" doc:"the operator who set the status; empty if it was set automatically"`
	Why      string          `json:"why,omitempty"`
	Evidence []RelayEvidence `json:"evidence,omitempty" doc:"abuse signals, newest first"`

	Complaints      int    `json:"complaints,omitempty" doc:"feedback loop complaints about the mail of the week before the latest one; 0 once that is a week old"`
	LatestComplaint string `json:"latest_complaint,omitempty" doc:"the reporter's domain and, except for customers, the Message-ID"`
}

// RelayEvidence is an abuse signal recorded for a sending server.
type RelayEvidence struct {
	What  string    `json:"what"`
	Words string    `json:"words,omitempty" doc:"details of the abuse signal"`
	At    time.Time `json:"at" doc:"time of the latest occurrence"`
	Times int       `json:"times"`
}

// SetRelayStatus is an operator's request to set a sending server's reputation.
type SetRelayStatus struct {
	Status string `json:"status" enum:"safe,suspect,unsafe"`
	Reason string `json:"reason,omitempty" maxLength:"200" doc:"visible to the customer"`
}

// RelayLimits lists an account's sending limits and current usage.
type RelayLimits struct {
	Account mail.Login   `json:"account"`
	Plan    string       `json:"plan"`
	Limits  []RelayLimit `json:"limits"`
}

// RelayLimit is one sending limit and its current usage.
type RelayLimit struct {
	Limit string    `json:"limit" enum:"messages,volume,recipients" doc:"messages per 5 minutes, bytes this month, or recipients per message"`
	Of    string    `json:"of,omitempty" doc:"the subset of mail that the limit covers; empty for the whole account"`
	Used  int64     `json:"used"`
	Most  int64     `json:"most" doc:"the limit; 0 for unlimited"`
	Until time.Time `json:"until,omitzero" doc:"if the limit has been reached, when sending can resume"`
}

// RelayExplain is the diagnosis of an account's outbound mail, which shows why mail is not being sent.
type RelayExplain struct {
	Of      string     `json:"of"`
	Account mail.Login `json:"account"`
	At      time.Time  `json:"at"`
	Verdict Verdict    `json:"verdict" enum:"skip,ok,warn,bad"`
	Summary string     `json:"summary" doc:"one-sentence summary of the most severe finding"`
	Says    string     `json:"says,omitempty" doc:"the summary worded for the customer; present only if a locale is requested"`
	Checks  []Check    `json:"checks"`
}

// RelaySenders ranks the customers that send the most mail, to remote domains and to other customers.
type RelaySenders struct {
	Since   time.Time     `json:"since"`
	At      time.Time     `json:"at" doc:"when the data was collected"`
	Senders []RelaySender `json:"senders" doc:"active suspect or unsafe senders first, then the rest, each by descending recipient count"`
	Left    int           `json:"left,omitempty" doc:"number of senders omitted"`
	Partial bool          `json:"partial,omitempty" doc:"only the most recent mail in the period was counted"`
}

// RelaySender holds the sending statistics of one of an account's servers, or of all its authenticated clients
// together.
type RelaySender struct {
	Account mail.Login `json:"account"`
	Servers []string   `json:"servers" doc:"server names as in RelayServer; authenticated senders are counted together"`
	Client  string     `json:"client,omitempty" doc:"client IP address of the latest message"`
	Last    time.Time  `json:"last"`
	Status  string     `json:"status" enum:"safe,suspect,unsafe" doc:"the worst status among the servers"`

	Messages   int64 `json:"messages" doc:"messages accepted"`
	Recipients int64 `json:"recipients" doc:"total recipients of the accepted messages"`
	Bytes      int64 `json:"bytes"`
	Usual      int64 `json:"usual" doc:"recipients in the busiest hour of recent weeks; 0 for a new sender"`

	Refused  int64 `json:"refused" doc:"attempts refused locally by a limit or an outbound check"`
	Returned int64 `json:"returned" doc:"messages that bounced for at least one recipient"`
	Waiting  int64 `json:"waiting" doc:"messages still queued"`
	Held     int64 `json:"held" doc:"queued messages on hold"`
}
