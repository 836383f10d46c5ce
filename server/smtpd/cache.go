package smtpd

import (
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// maxCacheEntries bounds what a memo keeps: some 10 MB.
const maxCacheEntries = 16384

// versionedCache keeps what was read from the directory since it last changed. Mail comes in runs: the
// rows that one message needs are wanted for the next.
type versionedCache[K comparable, V any] struct {
	version func() uint64 // see Deps.DirectoryVersion

	mu            sync.RWMutex // guards the rest; the rows are never read under it
	cachedVersion uint64       // the version that seen belongs to
	entries       map[K]V
}

// get gives what is known, or else what read gives, which says whether to keep that.
func (c *versionedCache[K, V]) get(key K, read func() (v V, keep bool, err error)) (V, error) {
	// Before the rows: rows that are read after it are of this version or newer,
	// and newer ones are forgotten with it.
	version := c.version()
	c.mu.RLock()
	v, ok := c.entries[key]
	ok = ok && c.cachedVersion == version
	c.mu.RUnlock()
	if ok {
		return v, nil
	}
	v, keep, err := read()
	if err != nil || !keep {
		return v, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if version > c.cachedVersion || len(c.entries) >= maxCacheEntries || c.entries == nil {
		c.entries, c.cachedVersion = map[K]V{}, max(c.cachedVersion, version)
	}
	if version == c.cachedVersion {
		c.entries[key] = v
	}
	return v, nil
}

// domainCache answers the edge's look-ups of customers' domains from memory.
type domainCache struct {
	dir Directory
	versionedCache[mail.Domain, directory.Destination]
}

var _ Directory = (*domainCache)(nil)

func newDomainCache(dir Directory, version func() uint64) *domainCache {
	c := &domainCache{dir: dir}
	c.version = version
	return c
}

// Lookup implements Directory. What it returns is shared: read only.
func (c *domainCache) Lookup(addr mail.Address) (directory.Destination, error) {
	return c.get(addr.Domain(), func() (directory.Destination, bool, error) {
		d, err := c.dir.Lookup(addr)
		return d, d.Kind == directory.Customer, err // of the provider's domains the local part matters; others' are endless
	})
}

// noForwardCache remembers the addresses that are not forwarded, which are almost all.
type noForwardCache struct {
	Forwarder
	versionedCache[forwardKey, *relay.Expansion]
}

type forwardKey struct {
	login mail.Login
	to    mail.Address
}

func newNoForwardCache(f Forwarder, version func() uint64) *noForwardCache {
	c := &noForwardCache{Forwarder: f}
	c.version = version
	return c
}

// Expand implements Forwarding.
func (c *noForwardCache) Expand(to mail.Address, d directory.Destination) (*relay.Expansion, error) {
	if d.Kind != directory.Customer {
		return c.Forwarder.Expand(to, d)
	}
	return c.get(forwardKey{d.Account.Login, to}, func() (*relay.Expansion, bool, error) {
		expansion, err := c.Forwarder.Expand(to, d)
		return expansion, expansion == nil, err
	})
}
