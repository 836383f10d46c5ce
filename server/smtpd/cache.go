package smtpd

import (
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// maxCacheEntries limits a versionedCache to about 10 MB.
const maxCacheEntries = 16384

// versionedCache caches directory lookups until the directory changes. Mail arrives in bursts, so consecutive
// messages tend to need the same records.
type versionedCache[K comparable, V any] struct {
	version func() uint64 // see Deps.DirectoryVersion

	mu            sync.RWMutex // guards the fields below; never held while reading the state store
	cachedVersion uint64       // the directory version of entries
	entries       map[K]V
}

// get returns the cached value for key. On a miss it calls read, and caches the result if read returns keep.
func (c *versionedCache[K, V]) get(key K, read func() (v V, keep bool, err error)) (V, error) {
	// Get the version first. Records read afterward are at least that new, and any newer ones are invalidated along
	// with that version.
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

// domainCache is a Directory that caches lookups of customer domains for the MX listener.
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

// Lookup implements Directory. The result is shared and must not be modified.
func (c *domainCache) Lookup(addr mail.Address) (directory.Destination, error) {
	return c.get(addr.Domain(), func() (directory.Destination, bool, error) {
		d, err := c.dir.Lookup(addr)
		return d, d.Kind == directory.Customer, err // provider domains depend on the local part, and remote domains are unbounded
	})
}

// noForwardCache is a Forwarder that caches which addresses have no forward, as is true of almost all.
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

// Expand implements Forwarder.
func (c *noForwardCache) Expand(to mail.Address, d directory.Destination) (*relay.Expansion, error) {
	if d.Kind != directory.Customer {
		return c.Forwarder.Expand(to, d)
	}
	return c.get(forwardKey{d.Account.Login, to}, func() (*relay.Expansion, bool, error) {
		expansion, err := c.Forwarder.Expand(to, d)
		return expansion, expansion == nil, err
	})
}
