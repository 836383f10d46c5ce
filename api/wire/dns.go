package wire

import (
	"time"

	"bsmtpd/mail"
)

// DNSStatus is the status of DNS monitoring for customer domains.
type DNSStatus struct {
	Off     string `json:"off,omitempty" doc:"why DNS monitoring is off and how to enable it; empty if it is on"`
	Trouble string `json:"trouble,omitempty" doc:"why the responding node is currently unable to check any domain"`

	Domains int64     `json:"domains" doc:"number of domains at the start of the latest scan"`
	Looked  int64     `json:"looked" doc:"domains checked in that scan"`
	Began   time.Time `json:"began,omitzero" doc:"start of the latest scan; absent if a scan is about to start"`
	Done    bool      `json:"done" doc:"the latest scan is complete"`
	Ended   time.Time `json:"ended,omitzero" doc:"end of the last completed scan"`

	Wrong   int64 `json:"wrong"`
	Doubted int64 `json:"doubted" doc:"domains with an unconfirmed problem, awaiting a second check"`
	Unknown int64 `json:"unknown"`
	Removed int64 `json:"removed" doc:"removed domains whose owners have not been notified yet"`

	Waiting int64 `json:"waiting" doc:"domains whose owners will be notified if the second check confirms the problem"`
	Leaving int64 `json:"leaving" doc:"notifications released by an operator but not yet sent; skip also discards these"`
	Sent    int64 `json:"sent" doc:"notifications of new problems sent in the last day"`
	Most    int64 `json:"most" doc:"limit on waiting plus sent, above which notifications are put on hold"`
	Held    bool  `json:"held" doc:"notifications are on hold"`
}

// DNSDomain is the DNS monitoring state of one domain.
type DNSDomain struct {
	Domain mail.Domain `json:"domain"`
	Login  mail.Login  `json:"account"`
	State  string      `json:"state" enum:"right,doubted,wrong,unknown,removed,unwatched" doc:"recorded monitoring state. right: correct or not yet checked; doubted: unconfirmed problem; unwatched: not monitored"`
	Since  time.Time   `json:"since,omitzero"`
	Faults []DNSRecord `json:"faults" doc:"incorrect, unconfirmed or unknown records"`

	News     string    `json:"news,omitempty" enum:"waits,released,skipped,new-domain" doc:"status of the unsent notification. waits: pending; new-domain: postponed until dnswatch.grace ends"`
	Told     time.Time `json:"told,omitzero" doc:"when the customer was last notified of a new problem"`
	Reminded bool      `json:"reminded,omitempty" doc:"no further reminder will be sent"`

	Live []DNSRecord `json:"live,omitempty" doc:"current state of all monitored records; only for a single domain, and only if the resolvers are working"`

	DMARC *DMARCCheck `json:"dmarc,omitempty" doc:"advice on the DMARC record, which does not affect the other fields; only for a single domain"`
}

// DMARCCheck is advice on the DMARC record that applies to a domain.
type DMARCCheck struct {
	Name      string     `json:"name" doc:"DNS name of the record, which may be that of a parent domain"`
	Verdict   string     `json:"verdict" enum:"published,inherited,partial,missing,multiple,invalid,dangling-cname,unknown"`
	Why       string     `json:"why,omitempty" doc:"description of the verdict"`
	Found     []string   `json:"found" doc:"the published records, or the target of a dangling CNAME"`
	Policy    string     `json:"policy,omitempty" enum:"none,quarantine,reject" doc:"the policy for the domain, if a valid record applies"`
	Suggested *TXTRecord `json:"suggested,omitempty" doc:"a record to publish; only if the verdict is missing or partial"`

	Fault  string `json:"fault,omitempty" enum:"version,semicolon,syntax,duplicate,policy,address,value" doc:"the first error in an invalid record"`
	Tag    string `json:"tag,omitempty" doc:"the tag in or after which that error occurs"`
	Parent string `json:"parent,omitempty" doc:"DNS name of the record that only some receivers read; only if the verdict is partial"`
}

// DMARCUnknown is the verdict of a DMARCCheck whose DNS lookup failed.
const DMARCUnknown = "unknown"

// Applies reports whether a valid record applies to the domain.
func (c DMARCCheck) Applies() bool { return c.Policy != "" }

// DNSRecord is the result of checking the DNS records of one type and name.
type DNSRecord struct {
	Topic   string   `json:"topic" enum:"mx,host,spf,dkim"`
	Name    string   `json:"name"`
	State   string   `json:"state" enum:"right,wrong,unknown"`
	Verdict string   `json:"verdict" doc:"detailed result code, such as mx-elsewhere; see doc/howto/accounts.md"`
	Why     string   `json:"why,omitempty" doc:"description of the verdict"`
	Found   []string `json:"found"`
	Wanted  []string `json:"wanted" doc:"records that should replace the incorrect ones; empty if there is no replacement"`
}

// DNSAction is an operator's request to send or skip the pending DNS notifications, or to recheck all domains.
type DNSAction struct {
	Action string `json:"action" enum:"send,skip,round" doc:"send: send all pending notifications regardless of the limit; skip: discard them; round: recheck all domains"`
	Reason string `json:"reason,omitempty" maxLength:"500" doc:"reason to record in the audit log"`
}
