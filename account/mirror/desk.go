// Package mirror keeps an encrypted copy of the mail for domains that want it, and queues it again for who
// has the password (MailMirror).
//
// Three things open a copy together: the password, the private key that stands wrapped in the rows
// (account/mirror/catalog), and a part that is in no row, log or backup. Each node has that in a file (parts.go), and
// destroys it there (keeper.go). See doc/design/mailbox.md.
package mirror

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/text/unicode/norm"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Cluster is the replicated machine; cluster.Node is one.
type Cluster interface {
	command.Proposer
	Barrier(context.Context) error
	MayMirror() error // why not all nodes can
	StageCopy(ctx context.Context, text io.Reader, about int64) (spool.BodyID, error)
	Resend(context.Context, catalog.Resent, spool.EnqueueFiltered, io.Reader) (spool.EnqueueResult, error)

	Mirrors() catalog.Reader
	HasMirrors() bool // it is asked for each message
	Spool() spool.Reader
	History() history.Reader
	Directory() directory.Reader
	DirectoryVersion() uint64
	Quota() quota.Reader
	Now() mail.Time
	Stands() mail.Time // the time of the last entry that is in the rows

	Others() []string     // nodes
	Client() *http.Client // calls them; nil: this one is alone
}

// Deps are what a Desk works with.
type Deps struct {
	Host    host.Host
	Dir     string // of the parts
	Node    string
	Cluster Cluster
	Limits  func() directory.Limits
	Log     *slog.Logger
	Metrics *metric.Registry
}

// Desk does all of it on one node.
type Desk struct {
	Deps
	cfg   atomic.Pointer[Config]
	parts *parts

	chance   chan io.Reader // 1 deep: whoever draws has it
	hashing  chan struct{}  // 1 deep: a password is worked on
	wake     chan struct{}  // 1 deep: the rows may ask for something
	jobs     chan *job      // maxJobs deep
	busy     chan struct{}  // likewise: a job is there, waiting or at work
	warnings atomic.Pointer[[]string]
	keeper   keeper

	copies *prometheus.CounterVec
	resent prometheus.Counter
}

// New reads the parts that this node has. If it cannot, Warnings say so: mail does not wait for its copies.
func New(cfg Config, deps Deps) *Desk {
	d := &Desk{Deps: deps, chance: make(chan io.Reader, 1), hashing: make(chan struct{}, 1), wake: make(chan struct{}, 1),
		jobs: make(chan *job, maxJobs), busy: make(chan struct{}, maxJobs),
		copies: deps.Metrics.CounterVec("mirror_copies_total", "Attempts by this node to create an encrypted mirror copy, by result: made, no-key, no-room or failed. The message is accepted in all cases.", "result"),
		resent: deps.Metrics.Counter("mirror_resent_total", "Messages that this node has resent from mirror copies.")}
	d.chance <- host.Bytes(deps.Host.Rand("mirror"))
	d.SetConfig(cfg)
	var damaged int
	var err error
	if d.parts, damaged, err = openParts(deps.Host.FS, deps.Dir); err != nil {
		d.parts = unreadParts(fmt.Errorf("cannot read the keys at startup; fix the error and restart the node: %w", err))
	}
	if damaged > 0 {
		d.Log.Error("mirror keys are corrupt on this disk; fetching them from other nodes", "dir", deps.Dir, "keys", damaged)
	}
	return d
}

// SetConfig takes over new settings.
func (d *Desk) SetConfig(cfg Config) { d.cfg.Store(&cfg) }

// Offer is the longest time that can be chosen, what a day of it costs, and the room of a domain.
func (d *Desk) Offer() (longest time.Duration, day relay.Money, room int64) {
	c := d.cfg.Load()
	return c.MaxKeep, c.DayPrice, int64(c.MaxBytes)
}

// Rows are those of all mirrors.
func (d *Desk) Rows() catalog.Reader { return d.Cluster.Mirrors() }

// Has reports whether this node has its part of a key.
func (d *Desk) Has(id catalog.KeyID) bool {
	_, ok := d.parts.get(id)
	return ok
}

// Nodes names all that have to destroy a key.
func (d *Desk) Nodes() []string { return append(d.Cluster.Others(), d.Node) }

func (d *Desk) draw(b []byte) {
	r := <-d.chance
	defer func() { d.chance <- r }()
	r.Read(b) // it never fails
}

// Bounds of a password. There are no rules about signs: length is what counts.
const (
	minPassword = 12 // letters
	maxPassword = 1024
)

// typed is a password as it counts: keyboards differ in how they write é, and pasting adds spaces.
func typed(password string) string { return norm.NFC.String(strings.TrimSpace(password)) }

// Propose makes up a password of 100 bits that can be read aloud.
func (d *Desk) Propose() string {
	const letters = "abcdefghijkmnpqrstuvwxyz23456789"
	var drawn [20]byte
	d.draw(drawn[:])
	var b strings.Builder
	for i, n := range drawn {
		if i > 0 && i%4 == 0 {
			b.WriteByte('-')
		}
		b.WriteByte(letters[int(n)%len(letters)])
	}
	return b.String()
}

// Set does c, with a new key if there is a password. Where a key ends, this node's part is gone when it returns,
// or Warnings say why not.
func (d *Desk) Set(ctx context.Context, c catalog.Set, password string) error {
	if err := d.Cluster.MayMirror(); err != nil {
		return err
	}
	if password != "" {
		c.Key = &catalog.Key{}
	}
	was, err := c.Check(d.Rows())
	if err != nil {
		return err
	}
	if longest := d.cfg.Load().MaxKeep; c.Keep > longest && (was == nil || c.Keep != was.Keep) {
		return mail.Fail(mail.Invalid, fmt.Sprintf("keep: the maximum retention period is %g days (mirror.max_keep)", math.Floor(longest.Hours()/24*100)/100))
	}
	if password != "" {
		if *c.Key, err = d.newKey(ctx, typed(password)); err != nil {
			return err
		}
	}
	if err := command.Do(ctx, d.Cluster, c); err != nil {
		return err
	}
	defer d.announce(ctx)
	if was == nil || c.Key == nil && !c.Off {
		return nil
	}
	if err := d.parts.change(func(all map[catalog.KeyID]part) { delete(all, was.Key.ID) }); err != nil {
		d.Log.Error("cannot destroy mirror key; will retry", "domain", string(c.Domain), "error", err)
	}
	return nil
}

// newKey makes one, and sees to it that its part is as safe as mail is before a row names it.
func (d *Desk) newKey(ctx context.Context, password string) (key catalog.Key, err error) {
	if utf8.RuneCountInString(password) < minPassword || len(password) > maxPassword {
		return key, mail.Fail(mail.Invalid, fmt.Sprintf("password: must be at least %d characters and at most %d bytes long", minPassword, maxPassword))
	}
	p := part{ID: catalog.KeyID(d.drawID()), Hour: catalog.FirstHour(d.Cluster.Now())}
	d.draw(p.Salt[:])
	d.draw(p.Chain[:])
	err = d.hash(ctx, func() (err error) {
		key, err = wrapNew(password, &p, d.cfg.Load().WorkFactor)
		return err
	})
	if err != nil {
		return key, err
	}
	if err := d.take([]part{p}); err != nil {
		return key, &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("cannot store the key: %w", err)}
	}
	return key, d.spread(ctx, p)
}

// drawID gives a number that is not 0.
func (d *Desk) drawID() (id uint64) {
	var b [8]byte
	d.draw(b[:])
	for _, n := range b {
		id = id<<8 | uint64(n)
	}
	return id | 1
}

// hashWait is how long a password waits for its turn.
const hashWait = 20 * time.Second

// hash lets one password be worked on at a time: each takes much memory.
func (d *Desk) hash(ctx context.Context, work func() error) error {
	ctx, cancel := context.WithTimeout(ctx, hashWait)
	defer cancel()
	select {
	case d.hashing <- struct{}{}:
		defer func() { <-d.hashing }()
		return work()
	case <-ctx.Done():
		return mail.Fail(mail.Unavailable, "too many concurrent password checks; try again shortly")
	}
}
