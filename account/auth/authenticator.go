// Package auth authenticates usernames and passwords for SMTP and every other service that customers log in to. It
// does not handle mail. [Authenticator] is the main type, [Exchange] is one SASL exchange, and [ATRNAuthenticator]
// serves the ATRN listener.
//
// A password is first looked up in a cache of earlier results (password_cache.go). It is then compared with the
// stored hash (package credentials) or sent to a RADIUS server (radius.go). Password guessing is rate limited
// (guess_limiter.go).
package auth

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/limit"
	"bsmtpd/internal/lru"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// Deps holds the dependencies of an Authenticator.
type Deps struct {
	Host     host.Host
	Hostname string // this server's name, for challenges and RADIUS requests

	Secrets   credentials.Reader
	Directory directory.Reader
	Proposer  command.Proposer

	// CatchUp waits until this node's state is at most one second behind the cluster. It is nil if there are no
	// other nodes.
	CatchUp func(context.Context) error

	// OnWrongPassword, if not nil, is called with the client address for each wrong password for a sending account
	// that has a secret. It must not block.
	OnWrongPassword func(relay.Client, netip.Addr)

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Limits that are not configurable.
const (
	failureDelay  = time.Second // minimum duration of a failed login, so that timing does not reveal the cause
	maxWaiting    = 1000        // clients waiting for a hash slot
	queueTimeout  = 20 * time.Second
	rehashTimeout = 3 * time.Second
	secretLen     = 26 // characters from an alphabet of 32, or 130 bits
)

// Authenticator verifies passwords and rate limits password guessing. Each node has one, created by New.
type Authenticator struct {
	deps      Deps
	settings  atomic.Pointer[settings]
	metrics   metrics
	cache     passwordCache
	limiter   guessLimiter
	radius    radiusClient
	rechecks  recheckTable
	hashSlots chan struct{} // holds a token for each hash computation in progress
	waiting   atomic.Int64  // number of clients waiting for a hash slot

	attempts   *semaphores // attempts in progress, by network
	hashShares *semaphores // hash slots in use, by network or account; see acquireClientHashSlot

	randMu sync.Mutex // guards rand
	rand   io.Reader
}

// settings is a Config with its trusted networks parsed.
type settings struct {
	Config
	trusted []netip.Prefix
}

type metrics struct {
	attempts *prometheus.CounterVec
	checks   prometheus.Counter
	guessing *prometheus.CounterVec
}

// New returns an Authenticator and registers its metrics.
func New(c Config, deps Deps) *Authenticator {
	a := &Authenticator{deps: deps, hashSlots: make(chan struct{}, c.MaxChecks), rand: host.RandReader(deps.Host.Rand("signin")), metrics: metrics{
		attempts: deps.Metrics.CounterVecWithValues("auth_attempts_total", "Login attempts, by result: right, wrong, closed (correct password, but the account is disabled or the secret was "+
			"revoked), slowed (rate limited without a check) or failed (could not be checked).", "result", "right", "wrong", "closed", "slowed", "failed"),
		checks:   deps.Metrics.Counter("auth_password_checks_total", "Password checks that were not answered from the cache."),
		guessing: deps.Metrics.CounterVecWithValues("auth_rate_limited_total", "Times that password guessing triggered the rate limit, for one client address or for one account across many addresses.", "by", "address", "account"),
	}}
	a.attempts, a.hashShares = newSemaphores(maxAttempts), newSemaphores(max(1, c.MaxChecks-1))
	a.cache.init(a.randomBytes(32))
	a.rechecks.byLogin = lru.New[mail.Login, []*recheckEntry](maxRecheckAccounts)
	a.limiter.init(a.reportGuessing)
	a.radius.init(deps, a.randomBytes)
	a.SetConfig(c)
	return a
}

// SetConfig applies a new configuration, except for MaxChecks.
func (a *Authenticator) SetConfig(c Config) {
	trusted, _ := mail.ParseNetworks(c.Trusted) // validated by Config.Check
	a.settings.Store(&settings{c, trusted})
}

func (a *Authenticator) randomBytes(n int) []byte {
	a.randMu.Lock()
	defer a.randMu.Unlock()
	b := make([]byte, n)
	io.ReadFull(a.rand, b) // never fails
	return b
}

// GenerateSecret returns a random 130-bit password that is easy to type.
func (a *Authenticator) GenerateSecret() string {
	const alphabet = "abcdefghijkmnpqrstuvwxyz23456789"
	b := a.randomBytes(secretLen)
	for i := range b {
		b[i] = alphabet[b[i]%byte(len(alphabet))]
	}
	return string(b)
}

// HashPassword hashes a password for storage. If scram is set, the hash also supports SCRAM-SHA-256. generated
// indicates that the password comes from GenerateSecret.
func (a *Authenticator) HashPassword(ctx context.Context, password string, scram, generated bool) (pwhash.Hash, error) {
	release, err := a.acquireHashSlot(ctx)
	if err != nil {
		return "", err
	}
	defer release()
	password = normalizePassword(password)
	salt := a.randomBytes(pwhash.SaltBytes)
	if !scram {
		return pwhash.New(password, salt), nil
	}
	h, err := pwhash.NewScram(password, salt, generated)
	if err != nil {
		return "", mail.InField("password", mail.Fail(mail.Invalid, err.Error()))
	}
	return h, nil
}

// acquireHashSlot waits for one of the slots that limit concurrent password hashing.
func (a *Authenticator) acquireHashSlot(ctx context.Context) (release func(), err error) {
	if a.waiting.Add(1) > maxWaiting {
		a.waiting.Add(-1)
		return nil, mail.Fail(mail.Limit, errBusy.Error())
	}
	defer a.waiting.Add(-1)
	timeout := time.NewTimer(queueTimeout)
	defer timeout.Stop()
	select {
	case a.hashSlots <- struct{}{}:
		return func() { <-a.hashSlots }, nil
	case <-timeout.C:
		return nil, mail.Fail(mail.Limit, errBusy.Error())
	case <-ctx.Done():
		return nil, unavailable(ctx.Err())
	}
}

func unavailable(err error) error {
	return &mail.Error{Op: "authenticate", Kind: mail.Unavailable, Err: err}
}

// reportGuessing logs and counts that an address or account has reached the wrong-password limit.
func (a *Authenticator) reportGuessing(scope, subject string) {
	a.metrics.guessing.WithLabelValues(scope).Inc()
	a.deps.Log.Warn("password guessing detected; rate limiting logins", scope, subject)
}

// IsKnownAddress reports whether the account has recently logged in to this node from the network of an address.
func (a *Authenticator) IsKnownAddress(login mail.Login, from netip.Addr) bool {
	a.limiter.mu.Lock()
	defer a.limiter.mu.Unlock()
	return a.limiter.isKnownSource(loginSource{login: login, network: limit.Network(from)})
}

// Authenticate checks a name and a password from a client address. Its errors are *mail.Error: Denied for a wrong
// name or password, Limit and Unavailable if the client must retry, and Conflict for a secret that was revoked
// because its issuer no longer manages the account. After an error the grant holds only the client, which is safe
// to log; see identity.loggableClient.
func (a *Authenticator) Authenticate(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error) {
	start := time.Now()
	id, err := a.checkLogin(ctx, name, password, from)
	if mail.KindOf(err) == mail.Denied && !isDisabled(err) {
		if err := host.Sleep(ctx, failureDelay-time.Since(start)); err != nil {
			return credentials.Grant{Client: id.loggableClient()}, unavailable(err)
		}
		id, err = a.retryAfterCatchUp(ctx, id, name, password, from, err)
		if a.deps.OnWrongPassword != nil && mail.KindOf(err) == mail.Denied && !isDisabled(err) && id.Server != "" && id.hash != "" { // only for sending accounts that exist
			a.deps.OnWrongPassword(id.Client, from)
		}
	}
	if a.countResult(err) != nil {
		return credentials.Grant{Client: id.loggableClient()}, err
	}
	return a.newGrant(&id, password), nil
}

// retryAfterCatchUp waits for this node to catch up with the cluster, and repeats a failed check if the name now
// resolves to a different client or hash.
func (a *Authenticator) retryAfterCatchUp(ctx context.Context, prev identity, name, password string, from netip.Addr, deniedErr error) (identity, error) {
	if a.deps.CatchUp == nil {
		return prev, deniedErr
	}
	if err := a.deps.CatchUp(ctx); err != nil {
		return prev, unavailable(err)
	}
	if cur, err := a.lookup(name); err != nil || cur.hash == prev.hash && cur.Client == prev.Client {
		return prev, errors.Join(deniedErr, err)
	}
	return a.checkLogin(ctx, name, password, from)
}

func (a *Authenticator) countResult(err error) error {
	result := "failed"
	switch kind := mail.KindOf(err); {
	case err == nil:
		result = "right"
	case isDisabled(err), kind == mail.Conflict, directory.IsMoving(err):
		result = "closed"
	case kind == mail.Denied:
		result = "wrong"
	case kind == mail.Limit:
		result = "slowed"
	}
	a.metrics.attempts.WithLabelValues(result).Inc()
	return err
}

// checkLogin resolves a username and checks its password, without the failure delay.
func (a *Authenticator) checkLogin(ctx context.Context, name, password string, from netip.Addr) (identity, error) {
	id, err := a.lookup(name)
	if err != nil {
		return id, err
	}
	return id, a.checkPassword(ctx, &id, password, from)
}

// checkPassword checks the password of a resolved identity, using the cache and the wrong-password limit.
func (a *Authenticator) checkPassword(ctx context.Context, id *identity, password string, from netip.Addr) error {
	cfg := a.settings.Load()
	key := a.cache.keyFor(id, password)
	cached := a.cache.get(key, cfg.CacheTTL)
	if cached == resultRejected {
		return id.deniedError()
	}
	if a.limiter.isExempt(cfg, id, from, cached == resultAccepted) && !a.recheckRejected(id, password) {
		return id.checkEnabled()
	}
	return a.withRateLimit(ctx, cfg, id, from, func() error { return a.verify(ctx, cfg, id, password, key, from) })
}

// verify checks a password and records the result. It runs under the wrong-password limit.
func (a *Authenticator) verify(ctx context.Context, cfg *settings, id *identity, password string, key cacheKey, from netip.Addr) error {
	switch a.cache.get(key, cfg.CacheTTL) {
	case resultAccepted:
		if a.recheckRejected(id, password) {
			break
		}
		a.limiter.recordSuccess(id, from)
		return id.checkEnabled()
	case resultRejected:
		return id.deniedError()
	}
	ok, err := a.comparePassword(ctx, cfg, id, password, key, from)
	if err != nil {
		// RADIUS servers delay a rejection, so a client that hangs up early has learned the answer.
		if id.lacksLocalHash() && errors.Is(ctx.Err(), context.Canceled) {
			a.limiter.recordFailure(cfg, id, from)
		}
		return err
	}
	if !ok {
		if a.cache.put(key, resultRejected, id.lacksLocalHash()) {
			a.limiter.recordFailure(cfg, id, from)
		}
		return id.deniedError()
	}
	a.cache.put(key, resultAccepted, id.lacksLocalHash())
	a.limiter.recordSuccess(id, from)
	return id.checkEnabled()
}

// comparePassword verifies a password with RADIUS or against the stored hash. After waiting for a hash slot it
// checks the cache again, because another session of the same client may have stored the result.
func (a *Authenticator) comparePassword(ctx context.Context, cfg *settings, id *identity, password string, key cacheKey, from netip.Addr) (bool, error) {
	switch {
	case password == "" || len(password) > pwhash.MaxPasswordBytes:
		return false, nil
	case id.hash == "" && id.account != nil && !id.account.IsMailbox() && id.Server == "" && len(cfg.Radius.Servers) > 0:
		return a.verifyRadius(ctx, &cfg.Radius, id.Login, password)
	case id.hash == "":
		return false, nil
	}
	release, err := a.acquireClientHashSlot(ctx, id, from)
	if err != nil {
		return false, err
	}
	defer release()
	if cached := a.cache.get(key, cfg.CacheTTL); cached != resultUnknown {
		return cached == resultAccepted, nil
	}
	ok, err := matchAny(passwordEncodings(password), func(p string) (bool, error) {
		a.metrics.checks.Inc()
		return id.hash.Verify(p)
	})
	if err != nil {
		return false, unavailable(fmt.Errorf("cannot read the secret of %s: %w", id.Client, err))
	}
	if ok && !id.hash.IsCurrent() {
		a.rehash(ctx, id, password)
	}
	return ok, nil
}

// rehash replaces an imported or outdated hash with a current one. If that fails, the next login retries.
func (a *Authenticator) rehash(ctx context.Context, id *identity, password string) {
	ctx, cancel := context.WithTimeout(ctx, rehashTimeout)
	defer cancel()
	newHash, err := id.hash.Upgrade(normalizePassword(password), a.randomBytes(pwhash.SaltBytes))
	if err == nil {
		err = command.Do(ctx, a.deps.Proposer, credentials.Renew{Login: id.Login, Server: id.Server, OldHash: id.hash, Hash: newHash})
	}
	if err != nil {
		a.deps.Log.Info("cannot upgrade password hash; will retry at the next login", "client", id.Client.String(), "form", id.hash.Scheme(), "error", err)
	}
}
