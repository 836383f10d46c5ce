package session

import (
	"io"
	"sync"

	"bsmtpd/internal/lru"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// maxCachedSurveys is the number of accounts in each generation of Cache.surveys.
const maxCachedSurveys = 50_000

// Cache holds what the sessions of a node can reuse. A nil Cache holds nothing.
type Cache struct {
	version func() uint64
	surveys *lru.Cache[mail.Login, survey] // an offline customer has a session every 20 minutes
	parsers sync.Pool                      // of *mimeparse.Message
}

// NewCache returns an empty Cache. directoryVersion must increase after each change to the Directory.
func NewCache(directoryVersion func() uint64) *Cache {
	return &Cache{version: directoryVersion, surveys: lru.New[mail.Login, survey](maxCachedSurveys)}
}

// routeCache returns the routes of an account, as newRouteCache does.
func (c *Cache) routeCache(dir Directory, login mail.Login) (*routeCache, error) {
	if c == nil {
		return newRouteCache(dir, login)
	}
	version := c.version()
	r, err := newRouteCache(dir, login)
	if err == nil {
		r.cache, r.version = c, version
	}
	return r, err
}

// openHeader parses the header of a message. The caller must pass the result to release.
func (c *Cache) openHeader(r io.Reader) *mimeparse.Message {
	if c != nil {
		if m, ok := c.parsers.Get().(*mimeparse.Message); ok {
			m.Reset(r, mimeparse.Primary)
			return m
		}
	}
	return mimeparse.Open(r, mimeparse.Primary)
}

func (c *Cache) release(m *mimeparse.Message) {
	if c != nil {
		c.parsers.Put(m)
	}
}
