// Package cache keeps lists in memory, for whoever asks them for each message.
package cache

import (
	"cmp"
	"context"
	"sync"

	"bsmtpd/filter/lists"
	"bsmtpd/mail"
)

// maxKept bounds the customers' lists and their entries in memory: some 50 MB. The provider's are
// beside them.
const maxKept = 100_000

// Copies answers from memory, and reads a list again when it has changed. No row is read while
// nobody changes any list.
type Copies struct {
	rows    lists.Reader
	version func() uint64
	turn    chan struct{} // 1 deep: holds a token while a list is read

	mu   sync.Mutex // guards the rest; no row is read under it
	of   map[mail.Login]copied
	size int // of all in of, the provider's excepted
}

// copied is a list that was current at a version of all of them.
type copied struct {
	list *lists.List // nil: it is empty, as that of most accounts
	at   uint64
}

func (c copied) size() int {
	if c.list == nil {
		return 1
	}
	return 1 + c.list.Size
}

// New makes copies of rows. version is greater after each change that is seen in them.
func New(rows lists.Reader, version func() uint64) *Copies {
	return &Copies{rows: rows, version: version, turn: make(chan struct{}, 1), of: map[mail.Login]copied{}}
}

// Ask says what the lists say of a message for an account, or with an empty login the provider's
// alone. An error beside an answer tells of damaged rows; the others were asked.
func (c *Copies) Ask(ctx context.Context, account mail.Login, q lists.Question) (lists.Answer, error) {
	provider, err := c.list(ctx, "")
	if account == "" {
		return lists.Ask(provider, nil, q), err
	}
	own, oerr := c.list(ctx, account)
	return lists.Ask(provider, own, q), cmp.Or(err, oerr)
}

// list gives an account's list. While somebody reads a newer one, the others go on with the old.
func (c *Copies) list(ctx context.Context, login mail.Login) (*lists.List, error) {
	at := c.version() // before the rows: what is read after it is of this version or newer
	have, current := c.have(login, at)
	if current {
		return have, nil
	}
	version, err := c.rows.Version(login)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	if err == nil && version == 0 {
		c.keep(login, copied{nil, at})
		return nil, nil
	}
	if err == nil && have != nil && have.Version == version {
		c.keep(login, copied{have, at})
		return have, nil
	}
	if have != nil {
		select {
		case c.turn <- struct{}{}:
		default:
			return have, nil
		}
	} else {
		select {
		case c.turn <- struct{}{}:
		case <-ctx.Done():
			return nil, &mail.Error{Kind: mail.Unavailable, Err: ctx.Err()}
		}
	}
	defer func() { <-c.turn }()
	if again, _ := c.have(login, at); again != nil && again != have && again.Version >= version {
		return again, nil // read while this one waited
	}
	l, err := c.rows.List(login)
	if l != nil {
		c.keep(login, copied{l, at})
	}
	return l, err
}

// have gives the copy that is there; current: it is as new as a version.
func (c *Copies) have(login mail.Login, at uint64) (l *lists.List, current bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k, ok := c.of[login]
	return k.list, ok && k.at == at
}

func (c *Copies) keep(login mail.Login, k copied) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, again := c.of[login]
	if again && old.at > k.at {
		return // somebody has read a newer one meanwhile
	}
	if login != "" {
		if again {
			c.size -= old.size()
		}
		if c.size+k.size() > maxKept {
			provider, ok := c.of[""]
			clear(c.of)
			c.size = 0
			if ok {
				c.of[""] = provider
			}
		}
		c.size += k.size()
	}
	c.of[login] = k
}
