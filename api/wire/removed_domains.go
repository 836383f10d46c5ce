package wire

import (
	"fmt"
	"strings"
	"time"

	"bsmtpd/mail"
)

// RemovedDomain describes the data that a domain leaves behind when it is removed from an account or moved
// to another one. The data is restored if the domain returns to that account before KeptUntil.
type RemovedDomain struct {
	Domain    mail.Domain `json:"domain"`
	Account   mail.Login  `json:"account"`
	Removed   time.Time   `json:"removed,omitzero" doc:"absent in a preview"`
	KeptUntil time.Time   `json:"kept_until,omitzero" doc:"absent in a preview if the data would be destroyed immediately"`

	DeferredUntil time.Time `json:"deferred_until,omitzero" doc:"only in a preview of a removal: until when mail from the internet would be deferred"`

	DKIMKeys       int   `json:"dkim_keys"`
	Forwards       int   `json:"forwards"`
	Recipients     int   `json:"recipients" doc:"addresses on the recipient list"`
	FilterSettings int   `json:"filter_settings"`
	Mirror         bool  `json:"mirror"`
	MirrorCopies   int64 `json:"mirror_copies" doc:"each copy still expires at its usual time"`
	Mailboxes      int   `json:"mailboxes,omitempty" doc:"user mailboxes with their address in the domain, including their mail"`
	AddressRoutes  int   `json:"address_routes,omitempty" doc:"routes for single addresses"`
}

// Irreplaceable reports whether the data includes private keys, mirror copies or mailboxes.
func (d *RemovedDomain) Irreplaceable() bool { return d.DKIMKeys > 0 || d.Mirror || d.Mailboxes > 0 }

// Contents lists the data in English, for example "1 DKIM key, 2 forwards". It is empty if there is none.
func (d *RemovedDomain) Contents() string {
	count := func(n int64, singular, plural string) string {
		if n == 1 {
			return "1 " + singular
		}
		return fmt.Sprintf("%d %s", n, plural)
	}
	var parts []string
	add := func(present bool, text string) {
		if present {
			parts = append(parts, text)
		}
	}
	add(d.Mailboxes > 0, count(int64(d.Mailboxes), "mailbox and its mail", "mailboxes and their mail"))
	add(d.Mirror, "the mirror with "+count(d.MirrorCopies, "copy", "copies"))
	add(d.DKIMKeys > 0, count(int64(d.DKIMKeys), "DKIM key", "DKIM keys"))
	add(d.Forwards > 0, count(int64(d.Forwards), "forward", "forwards"))
	add(d.AddressRoutes > 0, count(int64(d.AddressRoutes), "address route", "address routes"))
	add(d.Recipients > 0, count(int64(d.Recipients), "listed recipient", "listed recipients"))
	add(d.FilterSettings > 0, count(int64(d.FilterSettings), "filter setting", "filter settings"))
	return strings.Join(parts, ", ")
}

// QueuedMove is the result of DomainPatch.MoveQueued.
type QueuedMove struct {
	Moved     int `json:"moved" doc:"messages moved to the domain's account"`
	OverQuota int `json:"over_quota" doc:"messages that stay with the former owner because the account is full; raise its quota and repeat the request"`
}
