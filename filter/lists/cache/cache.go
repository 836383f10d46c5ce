// Package cache keeps lists in memory, for whoever asks them for each message.
package cache

import (
	"cmp"
	"context"
	"sync"

	"bsmtpd/filter/lists"
	"bsmtpd/mail"
)

// maxSize bounds the customers' lists and their entries in memory: some 50 MB. The provider's are
// beside them.
const maxSize = 100_000

// Cache answers from memory, and reads a list again when it has changed. No row is read while
// nobody changes any list.
type Cache struct {
	reader   lists.Reader
	version  func() uint64
	loadLock chan struct{} // 1 deep: holds a token while a list is read

	mu      sync.Mutex // guards the rest; no row is read under it
	entries map[mail.Login]entry
	size    int // of all in of, the provider's excepted
}

// entry is a list that was current at a version of all of them.
type entry struct {
	list    *lists.List // nil: it is empty, as that of most accounts
	version uint64
}

func (e entry) size() int {
	if e.list == nil {
		return 1
	}
	return 1 + e.list.Size
}

// New makes copies of rows. version is greater after each change that is seen in them.
func New(reader lists.Reader, version func() uint64) *Cache {
	return &Cache{reader: reader, version: version, loadLock: make(chan struct{}, 1), entries: map[mail.Login]entry{}}
}

// Lookup says what the lists say of a message for an account, or with an empty login the provider's
// alone. An error beside an answer tells of damaged rows; the others were asked.
func (c *Cache) Lookup(ctx context.Context, account mail.Login, q lists.Query) (lists.Result, error) {
	provider, err := c.list(ctx, "")
	if account == "" {
		return lists.Lookup(provider, nil, q), err
	}
	own, oerr := c.list(ctx, account)
	return lists.Lookup(provider, own, q), cmp.Or(err, oerr)
}

// list gives an account's list. While somebody reads a newer one, the others go on with the old.
func (c *Cache) list(ctx context.Context, login mail.Login) (*lists.List, error) {
	globalVersion := c.version() // before the rows: what is read after it is of this version or newer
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
		return latest, nil // read while this one waited
	}
	l, err := c.reader.List(login)
	if l != nil {
		c.put(login, entry{l, globalVersion})
	}
	return l, err
}

// get gives the copy that is there; current: it is as new as a version.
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
		return // somebody has read a newer one meanwhile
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
