package ownership

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
	"time"

	"bsmtpd/host/objstore"
)

// Marker is the record outside a cluster that says which copy of the cluster owns a place.
type Marker struct {
	Claim    string    `json:"store"`   // the random ID under which the replicated state holds the tokens
	Cluster  string    `json:"cluster"` // for messages
	Token    string    `json:"token"`   // a generation number, a hyphen and random text
	Renewed  time.Time `json:"renewed"`
	Adopted  time.Time `json:"adopted,omitzero"`
	Released bool      `json:"released,omitempty"` // the owner is not renewing the marker

	// The marker of an object store has neither of these, and its stored checksum omits them.
	Host    string   `json:"host,omitempty"` // for messages
	History *History `json:"history,omitempty"`

	// OnDemand means that the owner replaces the token when it is challenged. It is false at a move's destination, and
	// in a marker that release 1.0.0 has left. Checksum omits it.
	OnDemand bool `json:"on_demand,omitempty"`

	// NeedsAdoption means that a marker of release 1.0.0 has left its first name at the version limit. Its owner could not
	// object to that, so nothing is deleted. MarkerStore.Write sets it, and Checksum omits it.
	NeedsAdoption bool `json:"needs_adoption,omitempty"`

	// Challenged means that a server in Probation is waiting for the owner to replace the token.
	Challenged bool `json:"-"`

	// Checksum covers the other fields, so that a corrupt reply is not taken for the token of another cluster.
	Checksum uint32 `json:"checksum"`
}

func (m Marker) checksum() uint32 {
	text := fmt.Appendf(nil, "%q %q %q %d %d %t", m.Claim, m.Cluster, m.Token, m.Renewed.Unix(), m.Adopted.Unix(), m.Released)
	if m.History != nil {
		text = fmt.Appendf(text, " %q %d %d %v", m.Host, m.Adopted.Nanosecond(), m.History.Since.UnixNano(), m.History.Generations)
	}
	return crc32.Checksum(text, crc32.MakeTable(crc32.Castagnoli))
}

// Encode returns the stored form of m.
func (m Marker) Encode() []byte {
	m.Checksum = m.checksum()
	data, _ := json.Marshal(m) // cannot fail
	return append(data, '\n')
}

// DecodeMarker reports false if data is empty or corrupt.
func DecodeMarker(data []byte) (m Marker, ok bool) {
	if json.Unmarshal(data, &m) != nil || m.Claim == "" || m.Checksum != m.checksum() {
		return Marker{}, false
	}
	return m, true
}

// Generation returns the number of a token, or 0 if it has none.
func Generation(token string) uint64 {
	number, _, _ := strings.Cut(token, "-")
	n, _ := strconv.ParseUint(number, 10, 63)
	return n
}

// TokenAfter returns a token of the generation that follows another token.
func TokenAfter(token, random string) string {
	return fmt.Sprintf("%d-%s", Generation(token)+1, random)
}

// LeaseTime returns the time within which a running owner replaces a marker that it checks at an interval.
func LeaseTime(interval time.Duration) time.Duration { return 2*interval + interval/3 }

// IsDue reports whether a running owner must replace m, even if nothing has changed in its place. The token has been
// the same for the time age.
func (m Marker) IsDue(age time.Duration) bool {
	return m.Released || m.Challenged || !m.OnDemand || age >= MaxTokenAge
}

// mayHaveOlderOwner reports whether m may belong to a running server that knows neither challenges nor successors.
func (m Marker) mayHaveOlderOwner() bool { return !m.OnDemand && !m.Released }

// leaseLeft returns how long a server that became ready at start must still wait for an owner that replaces m at every
// check.
func (m Marker) leaseLeft(start time.Time, interval time.Duration) time.Duration {
	if m.Released {
		return 0
	}
	return max(0, LeaseTime(interval)-max(time.Since(start), time.Since(m.Renewed)))
}

// Probation is the wait of a server whose tokens have not changed since its start. It may be a copy of a running server,
// which needs time to replace them. The zero Probation has not begun.
type Probation struct {
	token string
	began time.Time
}

// Left returns how long a server must still wait before it acts on m, which its owner checks at an interval. It
// challenges the owner once per token.
func (p *Probation) Left(ctx context.Context, s MarkerStore, m Marker, interval time.Duration) (time.Duration, error) {
	if m.Released {
		return 0, nil
	}
	if p.token != m.Token {
		if !m.OnDemand { // the version limit may be blocking the owner, who would lose the place to a copy
			objstore.DeleteOldVersions(ctx, s.Store, s.Name)
		}
		if err := s.challenge(ctx, m); err != nil {
			return 0, err
		}
		*p = Probation{m.Token, time.Now()}
	}
	return max(0, LeaseTime(interval)-time.Since(p.began)), nil
}

// Stamp says under which token something was written. The zero Stamp is that of an older release.
type Stamp struct {
	Claim      string `json:"claim"`
	Generation uint64 `json:"generation"`
}

// History describes which of the things that a cluster's copies have written one copy knows of.
type History struct {
	Generations map[string]uint64 `json:"generations"`    // the last one of each claim
	Since       time.Time         `json:"since,omitzero"` // see claims.Ledger.Since
}

// Knows reports whether this copy, or the state that it was copied from, wrote something with a stamp at a time. A
// nil History knows everything.
func (h *History) Knows(s Stamp, at time.Time) bool {
	return h == nil || !at.After(h.Since) || s.Claim != "" && s.Generation <= h.Generations[s.Claim]
}
