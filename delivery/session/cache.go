package session

import (
	"strings"
	"sync"

	"bsmtpd/internal/lru"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// maxCachedSurveys is the number of accounts in each generation of Cache.surveys.
const maxCachedSurveys = 50_000

// Cache holds what the sessions of a node can reuse.
type Cache struct {
	version func() uint64
	surveys *lru.Cache[mail.Login, survey] // an offline customer has a session every 20 minutes
	parsers sync.Pool                      // of *mimeparse.Message
}

// NewCache returns an empty Cache. directoryVersion must increase after each change to the Directory.
func NewCache(directoryVersion func() uint64) *Cache {
	return &Cache{
		version: directoryVersion,
		surveys: lru.New[mail.Login, survey](maxCachedSurveys),
		parsers: sync.Pool{New: func() any { return mimeparse.Open(strings.NewReader(""), mimeparse.Primary) }},
	}
}

// routeCache returns the routes of an account, as newRouteCache does.
func (c *Cache) routeCache(dir Directory, login mail.Login) (*routeCache, error) {
	version := c.version()
	r, err := newRouteCache(dir, login)
	if err == nil {
		r.cache, r.version = c, version
	}
	return r, err
}
