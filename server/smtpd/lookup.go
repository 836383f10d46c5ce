package smtpd

import (
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// maxKnown bounds what a memo keeps: some 10 MB.
const maxKnown = 16384

// memo keeps what was read from the directory since it last changed. Mail comes in runs: the
// rows that one message needs are wanted for the next.
type memo[K comparable, V any] struct {
	version func() uint64 // see Deps.DirectoryVersion

	mu   sync.RWMutex // guards the rest; the rows are never read under it
	at   uint64       // the version that seen belongs to
	seen map[K]V
}

// get gives what is known, or else what read gives, which says whether to keep that.
func (m *memo[K, V]) get(key K, read func() (v V, keep bool, err error)) (V, error) {
	// Before the rows: rows that are read after it are of this version or newer,
	// and newer ones are forgotten with it.
	version := m.version()
	m.mu.RLock()
	v, ok := m.seen[key]
	ok = ok && m.at == version
	m.mu.RUnlock()
	if ok {
		return v, nil
	}
	v, keep, err := read()
	if err != nil || !keep {
		return v, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if version > m.at || len(m.seen) >= maxKnown || m.seen == nil {
		m.seen, m.at = map[K]V{}, max(m.at, version)
	}
	if version == m.at {
		m.seen[key] = v
	}
	return v, nil
}

// knownDomains answers the edge's look-ups of customers' domains from memory.
type knownDomains struct {
	rows Directory
	memo[mail.Domain, directory.Destination]
}

var _ Directory = (*knownDomains)(nil)

func newKnownDomains(rows Directory, version func() uint64) *knownDomains {
	k := &knownDomains{rows: rows}
	k.version = version
	return k
}

// Lookup implements Directory. What it returns is shared: read only.
func (k *knownDomains) Lookup(addr mail.Address) (directory.Destination, error) {
	return k.get(addr.Domain(), func() (directory.Destination, bool, error) {
		d, err := k.rows.Lookup(addr)
		return d, d.Kind == directory.Customer, err // of the provider's domains the local part matters; others' are endless
	})
}

// knownToStay remembers the addresses that are not forwarded, which are almost all.
type knownToStay struct {
	Forwarding
	memo[customersAddress, *relay.Expansion]
}

type customersAddress struct {
	login mail.Login
	to    mail.Address
}

func newKnownToStay(f Forwarding, version func() uint64) *knownToStay {
	k := &knownToStay{Forwarding: f}
	k.version = version
	return k
}

// Expand implements Forwarding.
func (k *knownToStay) Expand(to mail.Address, d directory.Destination) (*relay.Expansion, error) {
	if d.Kind != directory.Customer {
		return k.Forwarding.Expand(to, d)
	}
	return k.get(customersAddress{d.Account.Login, to}, func() (*relay.Expansion, bool, error) {
		way, err := k.Forwarding.Expand(to, d)
		return way, way == nil, err
	})
}
