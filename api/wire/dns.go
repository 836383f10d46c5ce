package wire

import (
	"time"

	"bsmtpd/mail"
)

// DNSStatus is how the watch over customers' DNS is.
type DNSStatus struct {
	Off     string `json:"off,omitempty" doc:"why no domain is watched, and what to do; empty: they are"`
	Trouble string `json:"trouble,omitempty" doc:"why the node that answers could say nothing of any domain just now"`

	Domains int64     `json:"domains" doc:"that there were when the last round began"`
	Looked  int64     `json:"looked" doc:"of these, in that round"`
	Began   time.Time `json:"began,omitzero" doc:"none: a round is about to begin"`
	Done    bool      `json:"done" doc:"that round is over"`
	Ended   time.Time `json:"ended,omitzero" doc:"when a round was last over"`

	Wrong   int64 `json:"wrong"`
	Doubted int64 `json:"doubted" doc:"one try has found a fault, and the second is awaited"`
	Unknown int64 `json:"unknown"`
	Removed int64 `json:"removed" doc:"whose owners are still to be told"`

	Waiting int64 `json:"waiting" doc:"domains whose owners are to get news, if the second try agrees"`
	Leaving int64 `json:"leaving" doc:"news that an operator has let go, and that has not left yet; skip drops it, too"`
	Sent    int64 `json:"sent" doc:"letters with news within a day"`
	Most    int64 `json:"most" doc:"of both together; beyond that letters are held"`
	Held    bool  `json:"held"`
}

// DNSDomain is what is known of a domain's DNS.
type DNSDomain struct {
	Domain mail.Domain `json:"domain"`
	Login  mail.Login  `json:"account"`
	State  string      `json:"state" enum:"right,doubted,wrong,unknown,removed,unwatched" doc:"what the watch has written down; right also where it has not looked yet"`
	Since  time.Time   `json:"since,omitzero"`
	Faults []DNSRecord `json:"faults" doc:"what is wrong, doubted or not known"`

	News     string    `json:"news,omitempty" enum:"waits,released,skipped,new-domain" doc:"of what the customer has not been told; new-domain: it waits for the end of dnswatch.grace"`
	Told     time.Time `json:"told,omitzero" doc:"when he got the last letter with news"`
	Reminded bool      `json:"reminded,omitempty" doc:"no reminder is to come"`

	Live []DNSRecord `json:"live,omitempty" doc:"all that is watched, as it is now; only of one domain, and while the resolvers work"`
}

// DNSRecord is what stands at one name.
type DNSRecord struct {
	Topic   string   `json:"topic" enum:"mx,host,spf,dkim"`
	Name    string   `json:"name"`
	State   string   `json:"state" enum:"right,wrong,unknown"`
	Verdict string   `json:"verdict" doc:"the same more closely, such as mx-elsewhere: doc/dns.md has them"`
	Why     string   `json:"why,omitempty" doc:"that in words"`
	Found   []string `json:"found"`
	Wanted  []string `json:"wanted" doc:"what should stand in the place of what is wrong; none: nothing"`
}

// DNSDeed is an operator's word to the watch.
type DNSDeed struct {
	Action string `json:"action" enum:"send,skip,round" doc:"send: the letters that wait leave, however many; skip: they never do; round: all domains are looked at anew"`
	Reason string `json:"reason,omitempty" maxLength:"500" doc:"for the audit"`
}
