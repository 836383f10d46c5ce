package dmarcreport

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/publicsuffix"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

const day = 24 * time.Hour

// Limits of one period. Senders choose the domains and so the rows, and a wildcard record gives them any number of
// policy domains. The limits per organizational domain keep one sender from using up the others.
const (
	maxReports    = 10_000
	maxRowBytes   = 32 << 20
	maxOrgReports = 25
	maxOrgBytes   = 1 << 20

	rowOverhead = 64 // estimated bytes of a row apart from its key
)

// maxPeriods limits the periods that a node keeps. Only SendNow or a wrong clock produces more than four.
const maxPeriods = 16

// period holds the reports of one UTC day, or of a part of it after SendNow. It is saved as one file.
type period struct {
	ID      string                  `json:"id"`
	Begin   time.Time               `json:"begin"`
	End     time.Time               `json:"end"`    // exclusive
	Closed  bool                    `json:"closed"` // the counts are final
	Reports map[mail.Domain]*report `json:"reports"`

	rowBytes int
	orgs     map[mail.Domain]orgUsage
	dirty    bool // changed since the last save
}

// orgUsage is the share of a period that the policy domains of one organizational domain have used.
type orgUsage struct{ reports, rowBytes int }

// report is the aggregate report for one policy domain and period.
type report struct {
	ID           string           `json:"id"`
	Policy       publishedPolicy  `json:"policy"`         // as last seen in the period
	Rows         map[string]int64 `json:"rows,omitempty"` // message counts by row.key; nil once the report is not pending
	Messages     int64            `json:"messages"`       // sum of Rows
	Omitted      int64            `json:"omitted"`        // messages that a limit kept out of Rows
	Due          time.Time        `json:"due"`            // next attempt to send
	Destinations []destination    `json:"destinations"`
}

func newPeriod(begin, end time.Time, rng *rand.Rand) *period {
	return &period{ID: randomID(rng), Begin: begin, End: end, Reports: map[mail.Domain]*report{}, orgs: map[mail.Domain]orgUsage{}}
}

func randomID(rng *rand.Rand) string { return fmt.Sprintf("%016x", rng.Uint64()) }

// add counts a message in the row with the given key, and reports whether the limits allowed it.
func (p *period) add(record *msgauth.DMARCRecord, destinations []destination, key string, rng *rand.Rand) bool {
	domain := mail.Domain(strings.Clone(string(record.Domain)))
	org := orgDomain(domain)
	used, size := p.orgs[org], len(key)+rowOverhead
	fits := used.rowBytes+size <= maxOrgBytes && p.rowBytes+size <= maxRowBytes
	rep := p.Reports[domain]
	if rep == nil {
		if !fits || used.reports >= maxOrgReports || len(p.Reports) >= maxReports {
			return false
		}
		rep = &report{ID: randomID(rng), Rows: map[string]int64{}, Due: p.End.Add(time.Duration(rng.Int64N(int64(sendJitter))))}
		p.Reports[domain] = rep
		p.charge(org, 1, 0)
	}
	rep.Policy, rep.Destinations, p.dirty = newPublishedPolicy(domain, record), destinations, true
	if rep.Rows[key] == 0 {
		if !fits {
			rep.Omitted++
			return false
		}
		p.charge(org, 0, size)
	}
	rep.Rows[key]++
	rep.Messages++
	return true
}

// charge adds to the usage of the period and of an organizational domain.
func (p *period) charge(org mail.Domain, reports, rowBytes int) {
	used := p.orgs[org]
	p.orgs[org] = orgUsage{used.reports + reports, used.rowBytes + rowBytes}
	p.rowBytes += rowBytes
}

// orgDomain returns the organizational domain of d according to the Public Suffix List (RFC 7489 section 3.2), or d
// if it is a public suffix. Unlike the DNS tree walk, this does not depend on records that a sender controls.
func orgDomain(d mail.Domain) mail.Domain {
	org, err := publicsuffix.EffectiveTLDPlusOne(string(d))
	if err != nil {
		return d
	}
	return mail.Domain(org)
}

// isPending reports whether the report has yet to be queued for one of its destinations.
func (rep *report) isPending() bool {
	return slices.ContainsFunc(rep.Destinations, func(d destination) bool { return d.State == wire.DMARCPending })
}
