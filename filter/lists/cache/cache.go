// Package cache provides Cache, which keeps blocklists and allowlists in memory for per-message lookups.
package cache

import (
	"cmp"
	"context"
	"sync"

	"bsmtpd/filter/lists"
	"bsmtpd/mail"
)

// maxSize limits the number of cached customer lists plus their entries, to about 50 MB. The provider's list is not
// counted.
const maxSize = 100_000

// Cache answers list queries from memory and reloads a list when it changes. As long as no list changes, a cached
// list needs no reads from the state store.
type Cache struct {
	reader   lists.Reader
	version  func() uint64
	loadLock chan struct{} // capacity 1; held while a list is loaded

	mu      sync.Mutex // guards the fields below; never held while reading the state store
	entries map[mail.Login]entry
	size    int // total size of entries, excluding the provider's
}

// entry is a cached list and the global version at which it was last known to be current.
type entry struct {
	list    *lists.List // nil if empty, as for most accounts
	version uint64
}

func (e entry) size() int {
	if e.list == nil {
		return 1
	}
	return 1 + e.list.Size
}

// New returns an empty Cache. version must increase after each change that is visible to reader.
func New(reader lists.Reader, version func() uint64) *Cache {
	return &Cache{reader: reader, version: version, loadLock: make(chan struct{}, 1), entries: map[mail.Login]entry{}}
}

// Lookup matches q against the provider's list and, unless account is empty, the account's list. With a mail.Broken
// error, the result is still valid for the undamaged entries.
func (c *Cache) Lookup(ctx context.Context, account mail.Login, q lists.Query) (lists.Result, error) {
	provider, err := c.list(ctx, "")
	if account == "" {
		return lists.Lookup(provider, nil, q), err
	}
	own, oerr := c.list(ctx, account)
	return lists.Lookup(provider, own, q), cmp.Or(err, oerr)
}

// list returns an account's list, reloading it if necessary. While another goroutine is loading, it returns the
// stale list if there is one.
func (c *Cache) list(ctx context.Context, login mail.Login) (*lists.List, error) {
	globalVersion := c.version() // read first, so that the list is at least this new
	cached, current := c.get(login, globalVersion)
	if current {
		return cached, nil
	}
	version, err := c.reader.Version(login)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	if err == nil && version == 0 {
		c.put(login, entry{nil, globalVersion})
		return nil, nil
	}
	if err == nil && cached != nil && cached.Version == version {
		c.put(login, entry{cached, globalVersion})
		return cached, nil
	}
	if cached != nil {
		select {
		case c.loadLock <- struct{}{}:
		default:
			return cached, nil
		}
	} else {
		select {
		case c.loadLock <- struct{}{}:
		case <-ctx.Done():
			return nil, &mail.Error{Kind: mail.Unavailable, Err: ctx.Err()}
		}
	}
	defer func() { <-c.loadLock }()
	if latest, _ := c.get(login, globalVersion); latest != nil && latest != cached && latest.Version >= version {
		return latest, nil // loaded by another goroutine during the wait
	}
	l, err := c.reader.List(login)
	if l != nil {
		c.put(login, entry{l, globalVersion})
	}
	return l, err
}

// get returns the cached list and whether it is current at globalVersion.
func (c *Cache) get(login mail.Login, globalVersion uint64) (l *lists.List, current bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.entries[login]
	return e.list, ok && e.version == globalVersion
}

func (c *Cache) put(login mail.Login, e entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, exists := c.entries[login]
	if exists && old.version > e.version {
		return // another goroutine has stored a newer list
	}
	if login != "" {
		if exists {
			c.size -= old.size()
		}
		if c.size+e.size() > maxSize {
			provider, ok := c.entries[""]
			clear(c.entries)
			c.size = 0
			if ok {
				c.entries[""] = provider
			}
		}
		c.size += e.size()
	}
	c.entries[login] = e
}
