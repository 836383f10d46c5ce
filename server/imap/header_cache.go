package imap

import (
	"slices"
	"strings"

	"bsmtpd/internal/lru"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool/folders"
)

// This file supplies header fields to SEARCH, SORT and THREAD. Webmail clients repeat these commands on a new
// connection for every page, so all sessions of a node share a cache of the usual fields.

// Limits of the header cache.
const (
	headerCacheBytes     = 32 << 20 // in each of its two generations
	maxCachedHeaderBytes = 32 << 10 // of one message; larger headers are read each time
	cacheEntryBytes      = 160      // estimated overhead of an entry
)

// cachedFields returns the names of the cached header fields.
func cachedFields() []string {
	return []string{"date", "subject", "from", "to", "cc", "bcc", "reply-to", "message-id", "in-reply-to", "references", "content-type", "x-priority"}
}

// cachedFieldIndex returns the position of a name in cachedFields, or -1.
func cachedFieldIndex(name string) int {
	return slices.IndexFunc(cachedFields(), func(n string) bool { return len(n) == len(name) && strings.EqualFold(n, name) })
}

// headerKey identifies a message in the cache. Messages never change, so entries need no invalidation. The ID and date
// distinguish messages that get the same UID after an import, or after a login is reused.
type headerKey struct {
	login  mail.Login
	folder folders.FolderID
	uid    folders.UID
	id     mail.ID
	date   mail.Time
}

// packedHeader holds a message's cachedFields. Each is stored as a byte with its index, its value and a NUL, which
// mailbox.Message never returns.
type packedHeader string

func packHeader(h mimeparse.Header) packedHeader {
	var packed []byte
	for _, f := range h {
		if i := cachedFieldIndex(f.Name); i >= 0 {
			packed = append(append(append(packed, byte(i)), f.Value...), 0)
		}
	}
	return packedHeader(packed)
}

func (p packedHeader) appendTo(h mimeparse.Header) mimeparse.Header {
	for rest := string(p); rest != ""; {
		f := mimeparse.Field{Name: cachedFields()[rest[0]]}
		f.Value, rest, _ = strings.Cut(rest[1:], "\x00")
		h = append(h, f)
	}
	return h
}

func (p packedHeader) size() int { return cacheEntryBytes + len(p) }

// headerCache holds the cachedFields of recently searched messages.
type headerCache struct {
	*lru.Cache[headerKey, packedHeader]

	// commandBytes is how much of the cache one command may use. Without this limit, a folder that does not fit would
	// evict each of its entries before the next command needs it.
	commandBytes int
}

func newHeaderCache(generationBytes int) headerCache {
	return headerCache{lru.NewSized(generationBytes, func(_ headerKey, p packedHeader) int { return p.size() }), generationBytes / 8 * 7}
}

// headerWith returns a header that has at least the candidate's fields with the given name. It is valid until the
// search moves to the next candidate.
func (q *search) headerWith(name string) mimeparse.Header {
	c, cache := &q.current, q.protocol.headers
	switch {
	case cachedFieldIndex(name) < 0 || !c.cached && q.cachedBytes >= cache.commandBytes:
		return q.readHeaderWith(name)
	case c.cached:
		return q.cachedHeader
	}
	key := headerKey{q.mailbox.Login, q.view.folder, c.UID, c.ID, c.Date}
	packed, ok := cache.Get(key)
	if !ok {
		h := q.readHeaderWith(name)
		if c.err != nil || !c.opened && !c.message.HasListedHeader(cachedFields()...) {
			return h
		}
		packed = packHeader(h)
	}
	if len(packed) <= maxCachedHeaderBytes {
		if q.cachedBytes += packed.size(); !ok {
			cache.Put(key, packed)
		}
	}
	q.cachedHeader, c.cached = packed.appendTo(q.cachedHeader[:0]), true
	return q.cachedHeader
}
