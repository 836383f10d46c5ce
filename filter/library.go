package filter

import (
	"context"
	"slices"
	"sync"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// maxLibrary is the memory, in bytes, that copies of accounts' taught words may take together.
// Those that are asked for go before those that were not for long. The provider's always stay.
const maxLibrary = 64 << 20

// library has copies of what accounts and the provider have taught the classifier.
type library struct {
	mu    sync.Mutex // guards books, order and of each book turn; nobody waits while it is held
	books map[mail.Login]*book
	turns uint64
}

type book struct {
	mu    sync.RWMutex // guards words
	words learned.Words
	bytes int
	turn  uint64 // when it was last asked for
}

// Tally is how many messages with a feature were taught as spam and as ham.
type Tally struct{ Spam, Ham uint32 }

// Tallies says what an account (empty: the provider) has taught of some features, in their
// order. nil: it has taught nothing.
func (n *Notebook) Tallies(login mail.Login, features []uint64) ([]Tally, error) {
	b, err := n.book(login)
	if b == nil || err != nil {
		return nil, err
	}
	b.mu.RLock()
	defer b.mu.RUnlock()
	out := make([]Tally, len(features))
	for i, f := range features {
		out[i].Spam, out[i].Ham = b.words.Count(f)
	}
	return out, nil
}

// book is an account's, as new as the rows; nil: it has taught nothing.
func (n *Notebook) book(login mail.Login) (*book, error) {
	voc, err := n.rows.Vocabulary(login)
	if err != nil || voc.Seq == 0 {
		return nil, err
	}
	b := n.library.take(login)
	b.mu.RLock()
	current := b.words.Seq() == voc.Seq
	b.mu.RUnlock()
	if current {
		return b, nil
	}
	b.mu.Lock()
	err = b.words.Follow(n.rows, login)
	bytes := b.words.Bytes()
	b.mu.Unlock()
	n.library.grown(login, b, bytes)
	return b, err
}

// take gives the copy that is there, or an empty one.
func (l *library) take(login mail.Login) *book {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.books == nil {
		l.books = map[mail.Login]*book{}
	}
	b := l.books[login]
	if b == nil {
		b = &book{}
		l.books[login] = b
	}
	l.turns++
	b.turn = l.turns
	return b
}

// grown makes room where there are too many copies. One that is still read stays whole for
// whoever reads it.
func (l *library) grown(login mail.Login, b *book, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b.bytes = bytes
	total := 0
	var others []mail.Login
	for login, b := range l.books {
		if login != "" {
			total += b.bytes
			others = append(others, login)
		}
	}
	if total <= maxLibrary {
		return
	}
	slices.SortFunc(others, func(a, b mail.Login) int { return int(int64(l.books[a].turn) - int64(l.books[b].turn)) })
	for _, old := range others {
		if total <= maxLibrary/2 || old == login {
			return
		}
		total -= l.books[old].bytes
		delete(l.books, old)
	}
}

// Teach lets all nodes know what somebody says of a message. They have learned it when it returns:
// people do not say things twice.
func (n *Notebook) Teach(ctx context.Context, t learned.Taught) error {
	return command.Do(ctx, n.to, learned.Learn{Taught: []learned.Taught{t}})
}
