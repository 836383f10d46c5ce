package ippool

import (
	"net/netip"
	"time"
)

// String returns the fault's name as used in Status.
func (f Fault) String() string {
	return [...]string{Clean: "clean", Unchecked: "untried", Blocklisted: "listed", BadReverseDNS: "misnamed", Blocked: "blocked", NotLocal: "absent"}[f]
}

// Status is the state of a source IP, as reported to other nodes and to operators.
type Status struct {
	Address     netip.Addr `json:"address"`
	Name        string     `json:"name,omitempty"`
	Purpose     Purpose    `json:"for"`
	Weight      float64    `json:"weight"`
	WarmUpStart time.Time  `json:"since,omitzero"`

	OwnShare     float64 `json:"own"`      // current fraction of customers' own mail
	ForwardShare float64 `json:"forwards"` // current fraction of forwarded mail

	Fault      string   `json:"fault"`
	Reasons    []string `json:"why,omitempty"` // descriptions of the address's faults
	Blocklists []string `json:"lists,omitempty"`
}

// DescribeUse returns a phrase that states whether a faulty address is still used for sending.
func (s *Status) DescribeUse() string {
	if s.OwnShare+s.ForwardShare == 0 {
		return "currently not used for sending"
	}
	return "still in use because the other addresses cannot handle all traffic"
}
