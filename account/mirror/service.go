// Package mirror implements MailMirror. It keeps encrypted copies of a domain's inbound mail and resends them when
// given the mirror password. Its main type is [Service].
//
// Decrypting a copy requires the password, the wrapped private key in the replicated state
// (account/mirror/catalog), and a key secret that is never in the state store, the Raft log or a backup. Each node
// stores the key secrets in a file (secrets.go) and destroys them there (reconcile.go). See doc/design/mailbox.md.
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

// Cluster is the Service's interface to the replicated state machine. cluster.Node implements it.
type Cluster interface {
	command.Proposer
	Barrier(context.Context) error
	StageMirrorCopy(ctx context.Context, data io.Reader, sizeHint int64) (spool.BodyID, error)
	Resend(context.Context, catalog.MarkResent, spool.EnqueueFiltered, io.Reader) (spool.EnqueueResult, error)

	Mirrors() catalog.Reader
	HasMirrors() bool // called for every message
	Spool() spool.Reader
	History() history.Reader
	Directory() directory.Reader
	DirectoryVersion() uint64
	Quota() quota.Reader
	Now() mail.Time
	AppliedTime() mail.Time // time of the last applied log entry

	PeerNames() []string  // names of the other nodes
	Client() *http.Client // for RPCs to peers; nil on a standalone node
}

// Deps holds the dependencies of a Service.
type Deps struct {
	Host    host.Host
	Dir     string // directory of the key secrets
	Node    string
	Cluster Cluster
	Limits  func() directory.Limits
	Log     *slog.Logger
	Metrics *metric.Registry
}

// Service creates mirror copies, maintains their keys and resends mail. Each node has one.
type Service struct {
	Deps
	cfg      atomic.Pointer[Config]
	secrets  *secretStore
	ratchets ratchetSet

	rng        chan io.Reader  // capacity 1; receiving the reader locks it
	hashSlot   chan struct{}   // capacity 1; holds a token while a password is hashed
	wake       chan struct{}   // capacity 1; requests a reconciliation pass
	jobs       chan *resendJob // capacity maxJobs
	jobSlots   chan struct{}   // capacity maxJobs; holds a token for each pending or running job
	warnings   atomic.Pointer[[]string]
	affected   atomic.Pointer[[]mail.Domain] // see AffectedDomains
	reconciler reconcilerState

	copies *prometheus.CounterVec
	resent prometheus.Counter
}

// New returns a Service and loads this node's key secrets. A failure to load them is reported only through
// Warnings, because mirrors must not block mail.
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

// SetConfig applies a new configuration.
func (s *Service) SetConfig(cfg Config) { s.cfg.Store(&cfg) }

// Terms returns the maximum retention, the monthly price per day of retention, and the storage limit per domain.
func (s *Service) Terms() (maxRetention time.Duration, pricePerDay relay.Money, maxBytes int64) {
	c := s.cfg.Load()
	return c.MaxRetention, c.PricePerDay, int64(c.MaxBytes)
}

// Catalog returns the reader for the replicated mirror records.
func (s *Service) Catalog() catalog.Reader { return s.Cluster.Mirrors() }

// HasSecret reports whether this node has the secret of a key.
func (s *Service) HasSecret(id catalog.KeyID) bool {
	_, ok := s.secrets.get(id)
	return ok
}

// Nodes returns the names of all nodes, each of which must destroy a revoked key.
func (s *Service) Nodes() []string { return append(s.Cluster.PeerNames(), s.Node) }

func (s *Service) readRandom(b []byte) {
	r := <-s.rng
	defer func() { s.rng <- r }()
	r.Read(b) // never fails
}

// Password length limits. There are no composition rules, because length matters most.
const (
	minPasswordChars = 12
	maxPasswordBytes = 1024
)

// normalizePassword converts a password to NFC and trims it. Keyboards encode accents differently, and pasting can
// add spaces.
func normalizePassword(password string) string { return norm.NFC.String(strings.TrimSpace(password)) }

// GeneratePassword returns a random 100-bit password that is easy to read aloud.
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

// Configure proposes c, with a new key if password is not empty. If that revokes a key, this node destroys its
// secret before Configure returns, or Warnings reports why it could not.
func (s *Service) Configure(ctx context.Context, c catalog.Configure, password string) error {
	if password != "" {
		c.Key = &catalog.Key{}
	}
	old, err := c.Check(s.Catalog())
	if err != nil {
		return err
	}
	if maxRetention := s.cfg.Load().MaxRetention; c.Retention > maxRetention && (old == nil || c.Retention != old.Retention) {
		return mail.InvalidField("keep", "the maximum retention period is %g days (mirror.max_retention)", math.Floor(maxRetention.Hours()/24*100)/100)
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

// newKey generates a key. It stores the secret on a majority of nodes, as durably as mail, before any record refers
// to it.
func (s *Service) newKey(ctx context.Context, password string) (key catalog.Key, err error) {
	if utf8.RuneCountInString(password) < minPasswordChars || len(password) > maxPasswordBytes {
		return key, mail.InvalidField("password", "must be at least %d characters and at most %d bytes long", minPasswordChars, maxPasswordBytes)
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
		return key, mail.Failf(mail.Unavailable, "cannot store the key: %w", err)
	}
	return key, s.replicateSecret(ctx, secret)
}

// randomID returns a random nonzero number.
func (s *Service) randomID() (id uint64) {
	var b [8]byte
	s.readRandom(b[:])
	for _, n := range b {
		id = id<<8 | uint64(n)
	}
	return id | 1
}

// hashSlotTimeout limits the wait in withHashSlot.
const hashSlotTimeout = 20 * time.Second

// withHashSlot runs fn while holding the node's only hash slot. Passwords are hashed one at a time because scrypt
// needs much memory.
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
