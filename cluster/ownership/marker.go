package ownership

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
	"time"

	"bsmtpd/host/objstore"
)

// maxMarkerReads limits how often FetchMarker reads an invalid marker.
const maxMarkerReads = 3

var errUnstableMarker = errors.New("repeated reads returned different corrupt data; check the disk or the connection and try again, " +
	"or delete this ownership marker if it is permanently damaged")

// Marker is the record outside a cluster that says which copy of the cluster owns a place.
type Marker struct {
	Claim    string    `json:"store"`   // the random ID under which the replicated state holds the tokens
	Cluster  string    `json:"cluster"` // for messages
	Token    string    `json:"token"`   // a generation number, a hyphen and random text
	Renewed  time.Time `json:"renewed"`
	Adopted  time.Time `json:"adopted,omitzero"`
	Released bool      `json:"released,omitempty"` // the owner is not renewing the marker

	// The marker of an object store has neither of these, because builds of protocol version 22 must accept its checksum.
	Host    string   `json:"host,omitempty"` // for messages
	History *History `json:"history,omitempty"`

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

// FetchMarker returns the stored form of a marker, or nil if it is missing or corrupt in the store. It calls read until
// a reply is valid, at most maxMarkerReads times. Invalid replies that differ were corrupted in transit. They cause an
// objstore.ErrUnreachable error that names the store and the object, because callers claim or abandon a place that has
// no marker.
func FetchMarker(store objstore.Store, name string, read func() ([]byte, error)) ([]byte, error) {
	invalid := map[string]bool{}
	for range maxMarkerReads {
		data, err := read()
		switch {
		case errors.Is(err, objstore.ErrNotFound):
			return nil, nil
		case err != nil:
			return nil, err
		}
		if _, ok := DecodeMarker(data); ok {
			return data, nil
		}
		invalid[string(data)] = true
	}
	if len(invalid) > 1 {
		return nil, objstore.NewError(store, "read", name, objstore.ErrUnreachable, errUnstableMarker)
	}
	return nil, nil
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

// LeaseTime returns the time within which a running owner replaces a marker that it renews at an interval.
func LeaseTime(interval time.Duration) time.Duration { return 2*interval + interval/3 }

// Probation returns how long a server that became ready at start must still wait before it acts on m. A fresh copy
// of a running server has valid tokens at first, and the original replaces them within that time.
func (m Marker) Probation(start time.Time, interval time.Duration) time.Duration {
	if m.Released {
		return 0
	}
	return max(0, LeaseTime(interval)-max(time.Since(start), time.Since(m.Renewed)))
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
