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
	case Untried:
		return "untried"
	case Listed:
		return "listed"
	case Misnamed:
		return "misnamed"
	case Blocked:
		return "blocked"
	}
	return "absent"
}

// Status is how an address is, as nodes tell it each other and people.
type Status struct {
	Address netip.Addr `json:"address"`
	Name    string     `json:"name,omitempty"`
	For     Purpose    `json:"for"`
	Weight  float64    `json:"weight"`
	Since   time.Time  `json:"since,omitzero"`

	Own      float64 `json:"own"`      // part of customers' own mail that it carries now
	Forwards float64 `json:"forwards"` // the same of forwards

	Fault string   `json:"fault"`
	Why   []string `json:"why,omitempty"` // what speaks against it
	Lists []string `json:"lists,omitempty"`
}

// Use says in words whether mail leaves from it.
func (s *Status) Use() string {
	if s.Own+s.Forwards == 0 {
		return "currently not used for sending"
	}
	return "still in use because the other addresses cannot handle all traffic"
}
