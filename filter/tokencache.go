package filter

import (
	"context"
	"slices"
	"sync"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// maxTokenCacheBytes is the memory, in bytes, that copies of accounts' taught words may take together.
// Those that are asked for go before those that were not for long. The provider's always stay.
const maxTokenCacheBytes = 64 << 20

// tokenCache has copies of what accounts and the provider have taught the classifier.
type tokenCache struct {
	mu      sync.Mutex // guards books, order and of each book turn; nobody waits while it is held
	entries map[mail.Login]*tokenEntry
	clock   uint64
}

type tokenEntry struct {
	mu       sync.RWMutex // guards words
	tokens   learned.TokenCache
	bytes    int
	lastUsed uint64 // when it was last asked for
}

// TokenCount is how many messages with a feature were taught as spam and as ham.
type TokenCount struct{ Spam, Ham uint32 }

// TokenCounts says what an account (empty: the provider) has taught of some features, in their
// order. nil: it has taught nothing.
func (rec *Recorder) TokenCounts(login mail.Login, features []uint64) ([]TokenCount, error) {
	e, err := rec.loadTokens(login)
	if e == nil || err != nil {
		return nil, err
	}
	e.mu.RLock()
	defer e.mu.RUnlock()
	out := make([]TokenCount, len(features))
	for i, f := range features {
		out[i].Spam, out[i].Ham = e.tokens.Count(f)
	}
	return out, nil
}

// loadTokens is an account's, as new as the rows; nil: it has taught nothing.
func (rec *Recorder) loadTokens(login mail.Login) (*tokenEntry, error) {
	voc, err := rec.state.Vocabulary(login)
	if err != nil || voc.Seq == 0 {
		return nil, err
	}
	e := rec.tokens.get(login)
	e.mu.RLock()
	current := e.tokens.Seq() == voc.Seq
	e.mu.RUnlock()
	if current {
		return e, nil
	}
	e.mu.Lock()
	err = e.tokens.Sync(rec.state, login)
	bytes := e.tokens.Bytes()
	e.mu.Unlock()
	rec.tokens.resize(login, e, bytes)
	return e, err
}

// get gives the copy that is there, or an empty one.
func (c *tokenCache) get(login mail.Login) *tokenEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[mail.Login]*tokenEntry{}
	}
	e := c.entries[login]
	if e == nil {
		e = &tokenEntry{}
		c.entries[login] = e
	}
	c.clock++
	e.lastUsed = c.clock
	return e
}

// resize makes room where there are too many copies. One that is still read stays whole for
// whoever reads it.
func (c *tokenCache) resize(login mail.Login, b *tokenEntry, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b.bytes = bytes
	total := 0
	var accounts []mail.Login
	for login, b := range c.entries {
		if login != "" {
			total += b.bytes
			accounts = append(accounts, login)
		}
	}
	if total <= maxTokenCacheBytes {
		return
	}
	slices.SortFunc(accounts, func(a, b mail.Login) int { return int(int64(c.entries[a].lastUsed) - int64(c.entries[b].lastUsed)) })
	for _, old := range accounts {
		if total <= maxTokenCacheBytes/2 || old == login {
			return
		}
		total -= c.entries[old].bytes
		delete(c.entries, old)
	}
}

// Train lets all nodes know what somebody says of a message. They have learned it when it returns:
// people do not say things twice.
func (rec *Recorder) Train(ctx context.Context, sample learned.Sample) error {
	return command.Do(ctx, rec.proposer, learned.Learn{Samples: []learned.Sample{sample}})
}
