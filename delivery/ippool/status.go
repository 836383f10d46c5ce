package ippool

import (
	"net/netip"
	"time"
)

// String is the fault in a word.
func (f Fault) String() string {
	switch f {
	case Clean:
		return "clean"
	case Unchecked:
		return "untried"
	case Blocklisted:
		return "listed"
	case BadReverseDNS:
		return "misnamed"
	case Blocked:
		return "blocked"
	}
	return "absent"
}

// Status is how an address is, as nodes tell it each other and people.
type Status struct {
	Address     netip.Addr `json:"address"`
	Name        string     `json:"name,omitempty"`
	Purpose     Purpose    `json:"for"`
	Weight      float64    `json:"weight"`
	WarmUpStart time.Time  `json:"since,omitzero"`

	OwnShare     float64 `json:"own"`      // part of customers' own mail that it carries now
	ForwardShare float64 `json:"forwards"` // the same of forwards

	Fault      string   `json:"fault"`
	Reasons    []string `json:"why,omitempty"` // what speaks against it
	Blocklists []string `json:"lists,omitempty"`
}

// DescribeUse says in words whether mail leaves from it.
func (s *Status) DescribeUse() string {
	if s.OwnShare+s.ForwardShare == 0 {
		return "currently not used for sending"
	}
	return "still in use because the other addresses cannot handle all traffic"
}
