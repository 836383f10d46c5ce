package smtpd

import (
	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/internal/lru"
	"bsmtpd/mail"
)

// maxCacheEntries limits each generation of a directory cache to about 10 MB. Mail arrives in bursts, so consecutive
// messages tend to need the same records.
const maxCacheEntries = 16384

// addressCache is a recipient.Directory that caches lookups of addresses in customers' domains.
type addressCache struct {
	dir     recipient.Directory
	version func() uint64 // see Deps.DirectoryVersion
	entries *lru.Cache[mail.Address, directory.Destination]
}

var _ recipient.Directory = (*addressCache)(nil)

func newAddressCache(dir recipient.Directory, version func() uint64) *addressCache {
	return &addressCache{dir, version, lru.New[mail.Address, directory.Destination](maxCacheEntries)}
}

// Lookup implements Directory. The result is shared and must not be modified.
func (c *addressCache) Lookup(addr mail.Address) (directory.Destination, error) {
	return c.entries.Load(c.version(), addr, func() (directory.Destination, bool, error) {
		d, err := c.dir.Lookup(addr)
		isLarge := d.Domain != nil && len(d.Domain.AddressRoutes) > 0
		return d, d.Kind == directory.Customer && !isLarge, err
	})
}

// noForwardCache is a Forwarder that caches which addresses have no forward, as is true of almost all.
type noForwardCache struct {
	Forwarder
	version func() uint64 // see Deps.DirectoryVersion
	entries *lru.Cache[forwardKey, *relay.Expansion]
}

type forwardKey struct {
	login mail.Login
	to    mail.Address
}

func newNoForwardCache(f Forwarder, version func() uint64) *noForwardCache {
	return &noForwardCache{f, version, lru.New[forwardKey, *relay.Expansion](maxCacheEntries)}
}

// Expand implements Forwarder.
func (c *noForwardCache) Expand(to mail.Address, d directory.Destination) (*relay.Expansion, error) {
	if d.Kind != directory.Customer {
		return c.Forwarder.Expand(to, d)
	}
	return c.entries.Load(c.version(), forwardKey{d.Account.Login, to}, func() (*relay.Expansion, bool, error) {
		expansion, err := c.Forwarder.Expand(to, d)
		return expansion, expansion == nil, err
	})
}
