// Package mirror keeps an encrypted copy of the mail for domains that want it, and queues it again for who
// has the password (MailMirror).
//
// Three things open a copy together: the password, the private key that stands wrapped in the rows
// (account/mirror/catalog), and a part that is in no row, log or backup. Each node has that in a file (secrets.go), and
// destroys it there (reconcile.go). See doc/design/mailbox.md.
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
	CheckMirrorSupport() error // why not all nodes can
	StageMirrorCopy(ctx context.Context, data io.Reader, sizeHint int64) (spool.BodyID, error)
	Resend(context.Context, catalog.MarkResent, spool.EnqueueFiltered, io.Reader) (spool.EnqueueResult, error)

	Mirrors() catalog.Reader
	HasMirrors() bool // it is asked for each message
	Spool() spool.Reader
	History() history.Reader
	Directory() directory.Reader
	DirectoryVersion() uint64
	Quota() quota.Reader
	Now() mail.Time
	AppliedTime() mail.Time // the time of the last entry that is in the rows

	PeerNames() []string  // nodes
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

// Service does all of it on one node.
type Service struct {
	Deps
	cfg     atomic.Pointer[Config]
	secrets *secretStore

	rng        chan io.Reader  // 1 deep: whoever draws has it
	hashSlot   chan struct{}   // 1 deep: a password is worked on
	wake       chan struct{}   // 1 deep: the rows may ask for something
	jobs       chan *resendJob // maxJobs deep
	jobSlots   chan struct{}   // likewise: a job is there, waiting or at work
	warnings   atomic.Pointer[[]string]
	reconciler reconcilerState

	copies *prometheus.CounterVec
	resent prometheus.Counter
}

// New reads the parts that this node has. If it cannot, Warnings say so: mail does not wait for its copies.
func New(cfg Config, deps Deps) *Service {
	s := &Service{Deps: deps, rng: make(chan io.Reader, 1), hashSlot: make(chan struct{}, 1), wake: make(chan struct{}, 1),
		jobs: make(chan *resendJob, maxJobs), jobSlots: make(chan struct{}, maxJobs),
		copies: deps.Metrics.CounterVec("mirror_copies_total", "Attempts by this node to create an encrypted mirror copy, by result: made, no-key, no-room or failed. The message is accepted in all cases.", "result"),
		resent: deps.Metrics.Counter("mirror_resent_total", "Messages that this node has resent from mirror copies.")}
	s.rng <- host.RandReader(deps.Host.Rand("mirror"))
	s.SetConfig(cfg)
	var damaged int
	var err error
	if s.secrets, damaged, err = openSecretStore(deps.Host.FS, deps.Dir); err != nil {
		s.secrets = failedSecretStore(fmt.Errorf("cannot read the keys at startup; fix the error and restart the node: %w", err))
	}
	if damaged > 0 {
		s.Log.Error("mirror keys are corrupt on this disk; fetching them from other nodes", "dir", deps.Dir, "keys", damaged)
	}
	return s
}

// SetConfig takes over new settings.
func (s *Service) SetConfig(cfg Config) { s.cfg.Store(&cfg) }

// Terms is the longest time that can be chosen, what a day of it costs, and the room of a domain.
func (s *Service) Terms() (maxRetention time.Duration, pricePerDay relay.Money, maxBytes int64) {
	c := s.cfg.Load()
	return c.MaxRetention, c.PricePerDay, int64(c.MaxBytes)
}

// Catalog are those of all mirrors.
func (s *Service) Catalog() catalog.Reader { return s.Cluster.Mirrors() }

// HasSecret reports whether this node has its part of a key.
func (s *Service) HasSecret(id catalog.KeyID) bool {
	_, ok := s.secrets.get(id)
	return ok
}

// Nodes names all that have to destroy a key.
func (s *Service) Nodes() []string { return append(s.Cluster.PeerNames(), s.Node) }

func (s *Service) readRandom(b []byte) {
	r := <-s.rng
	defer func() { s.rng <- r }()
	r.Read(b) // it never fails
}

// Bounds of a password. There are no rules about signs: length is what counts.
const (
	minPasswordChars = 12 // letters
	maxPasswordBytes = 1024
)

// normalizePassword is a password as it counts: keyboards differ in how they write é, and pasting adds spaces.
func normalizePassword(password string) string { return norm.NFC.String(strings.TrimSpace(password)) }

// GeneratePassword makes up a password of 100 bits that can be read aloud.
func (s *Service) GeneratePassword() string {
	const alphabet = "abcdefghijkmnpqrstuvwxyz23456789"
	var random [20]byte
	s.readRandom(random[:])
	var b strings.Builder
	for i, n := range random {
		if i > 0 && i%4 == 0 {
			b.WriteByte('-')
		}
		b.WriteByte(alphabet[int(n)%len(alphabet)])
	}
	return b.String()
}

// Configure does c, with a new key if there is a password. Where a key ends, this node's part is gone when it returns,
// or Warnings say why not.
func (s *Service) Configure(ctx context.Context, c catalog.Configure, password string) error {
	if err := s.Cluster.CheckMirrorSupport(); err != nil {
		return err
	}
	if password != "" {
		c.Key = &catalog.Key{}
	}
	old, err := c.Check(s.Catalog())
	if err != nil {
		return err
	}
	if maxRetention := s.cfg.Load().MaxRetention; c.Retention > maxRetention && (old == nil || c.Retention != old.Retention) {
		return mail.Fail(mail.Invalid, fmt.Sprintf("keep: the maximum retention period is %g days (mirror.max_keep)", math.Floor(maxRetention.Hours()/24*100)/100))
	}
	if password != "" {
		if *c.Key, err = s.newKey(ctx, normalizePassword(password)); err != nil {
			return err
		}
	}
	if err := command.Do(ctx, s.Cluster, c); err != nil {
		return err
	}
	defer s.syncPeers(ctx)
	if old == nil || c.Key == nil && !c.Disable {
		return nil
	}
	if err := s.secrets.update(func(secrets map[catalog.KeyID]keySecret) { delete(secrets, old.Key.ID) }); err != nil {
		s.Log.Error("cannot destroy mirror key; will retry", "domain", string(c.Domain), "error", err)
	}
	return nil
}

// newKey makes one, and sees to it that its part is as safe as mail is before a row names it.
func (s *Service) newKey(ctx context.Context, password string) (key catalog.Key, err error) {
	if utf8.RuneCountInString(password) < minPasswordChars || len(password) > maxPasswordBytes {
		return key, mail.Fail(mail.Invalid, fmt.Sprintf("password: must be at least %d characters and at most %d bytes long", minPasswordChars, maxPasswordBytes))
	}
	secret := keySecret{ID: catalog.KeyID(s.randomID()), Hour: catalog.FirstLiveHour(s.Cluster.Now())}
	s.readRandom(secret.Salt[:])
	s.readRandom(secret.Chain[:])
	err = s.withHashSlot(ctx, func() (err error) {
		key, err = generateKey(password, &secret, s.cfg.Load().WorkFactor)
		return err
	})
	if err != nil {
		return key, err
	}
	if err := s.storeSecrets([]keySecret{secret}); err != nil {
		return key, &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("cannot store the key: %w", err)}
	}
	return key, s.replicateSecret(ctx, secret)
}

// randomID gives a number that is not 0.
func (s *Service) randomID() (id uint64) {
	var b [8]byte
	s.readRandom(b[:])
	for _, n := range b {
		id = id<<8 | uint64(n)
	}
	return id | 1
}

// hashSlotTimeout is how long a password waits for its turn.
const hashSlotTimeout = 20 * time.Second

// withHashSlot lets one password be worked on at a time: each takes much memory.
func (s *Service) withHashSlot(ctx context.Context, fn func() error) error {
	ctx, cancel := context.WithTimeout(ctx, hashSlotTimeout)
	defer cancel()
	select {
	case s.hashSlot <- struct{}{}:
		defer func() { <-s.hashSlot }()
		return fn()
	case <-ctx.Done():
		return mail.Fail(mail.Unavailable, "too many concurrent password checks; try again shortly")
	}
}
