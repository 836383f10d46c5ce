// Package auth finds out who it is that gives a name and a password. It knows no mail: SMTP asks
// it now, and whoever else lets customers in.
//
// A password is looked for in what was right or wrong before (password_cache.go), then compared with what is
// kept (package credentials), or asked for elsewhere (radius.go). Who guesses is made to wait (guess_limiter.go).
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
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// Deps are what a Desk works with.
type Deps struct {
	Host     host.Host
	Hostname string // of this server, for challenges

	Secrets   credentials.Reader
	Directory directory.Reader
	Proposer  command.Proposer

	// CatchUp returns when this node knows what the others knew a second ago; nil: there are no others.
	CatchUp func(context.Context) error

	// OnWrongPassword hears of each wrong password of a customer's server that has one, and where it came from; nil: nobody does. It
	// never waits.
	OnWrongPassword func(relay.Client, netip.Addr)

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Bounds that nobody needs to set.
const (
	failureDelay  = time.Second // a wrong password is answered after this, so that no time tells why
	maxWaiting    = 1000        // clients that wait for a check
	queueTimeout  = 20 * time.Second
	rehashTimeout = 3 * time.Second
	secretLen     = 26 // of 32 characters each: 130 bits
)

// Authenticator is a node's. Make it with New.
type Authenticator struct {
	deps      Deps
	settings  atomic.Pointer[settings]
	metrics   metrics
	cache     passwordCache
	limiter   guessLimiter
	radius    radiusClient
	rechecks  recheckTable
	hashSlots chan struct{} // holds a token for each check under way
	waiting   atomic.Int64  // for one

	attempts   *semaphores // attempts in progress, by network
	hashShares *semaphores // shares of checks; see acquireClientHashSlot

	randMu sync.Mutex // guards chance
	rand   io.Reader
}

type settings struct {
	Config
	trusted []netip.Prefix
}

type metrics struct {
	attempts *prometheus.CounterVec
	checks   prometheus.Counter
	guessing *prometheus.CounterVec
}

// New makes a desk.
func New(c Config, deps Deps) *Authenticator {
	a := &Authenticator{deps: deps, hashSlots: make(chan struct{}, c.MaxChecks), rand: host.RandReader(deps.Host.Rand("signin")), metrics: metrics{
		attempts: deps.Metrics.CounterVecWithValues("signin_total", "Login attempts, by result: right, wrong, closed (correct password, but the account is disabled or the secret was "+
			"revoked), slowed (rate limited without a check) or failed (could not be checked).", "result", "right", "wrong", "closed", "slowed", "failed"),
		checks:   deps.Metrics.Counter("signin_checks_total", "Password checks that were not answered from the cache."),
		guessing: deps.Metrics.CounterVecWithValues("signin_guessing_total", "Times that password guessing triggered the rate limit, for one client address or for one account across many addresses.", "by", "address", "account"),
	}}
	a.attempts, a.hashShares = newSemaphores(maxAttempts), newSemaphores(max(1, c.MaxChecks-1))
	a.cache.init(a.randomBytes(32))
	a.limiter.init(a.reportGuessing)
	a.radius.init(deps, a.randomBytes)
	a.SetConfig(c)
	return a
}

// SetConfig takes new settings, but for the number of checks.
func (a *Authenticator) SetConfig(c Config) {
	trusted, _ := mail.ParseNetworks(c.Trusted) // Check has seen them
	a.settings.Store(&settings{c, trusted})
}

func (a *Authenticator) randomBytes(n int) []byte {
	a.randMu.Lock()
	defer a.randMu.Unlock()
	b := make([]byte, n)
	io.ReadFull(a.rand, b) // never fails
	return b
}

// GenerateSecret makes up a password that nobody can guess and anybody can type.
func (a *Authenticator) GenerateSecret() string {
	const alphabet = "abcdefghijkmnpqrstuvwxyz23456789"
	b := a.randomBytes(secretLen)
	for i := range b {
		b[i] = alphabet[b[i]%byte(len(alphabet))]
	}
	return string(b)
}

// HashPassword makes the form in which a password is kept. scram: SCRAM-SHA-256 is to work with it, too.
// drawn: it comes from Secret.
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
		return "", mail.Fail(mail.Invalid, err.Error())
	}
	return h, nil
}

// acquireHashSlot waits until a password may be computed.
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

// reportGuessing is called when somebody begins to be made to wait.
func (a *Authenticator) reportGuessing(scope, subject string) {
	a.metrics.guessing.WithLabelValues(scope).Inc()
	a.deps.Log.Warn("password guessing detected; rate limiting logins", scope, subject)
}

// IsKnownAddress reports whether a customer has logged in at this node from an address lately.
func (a *Authenticator) IsKnownAddress(login mail.Login, from netip.Addr) bool {
	a.limiter.mu.Lock()
	defer a.limiter.mu.Unlock()
	return a.limiter.isKnownSource(loginSource{login: login, network: clientNetwork(from)})
}

// Authenticate checks a name and a password from a client address. Its errors are *mail.Error:
// Denied for a wrong name or password, Limit and Unavailable if the client must retry, and Conflict for a
// secret that was revoked with its issuer. After an error the grant holds only the client, which is safe to
// log; see client.known.
func (a *Authenticator) Authenticate(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error) {
	start := time.Now()
	id, err := a.checkLogin(ctx, name, password, from)
	if mail.KindOf(err) == mail.Denied && !isDisabled(err) {
		if err := host.Sleep(ctx, failureDelay-time.Since(start)); err != nil {
			return credentials.Grant{Client: id.loggableClient()}, unavailable(err)
		}
		id, err = a.retryAfterCatchUp(ctx, id, name, password, from, err)
		if a.deps.OnWrongPassword != nil && mail.KindOf(err) == mail.Denied && !isDisabled(err) && id.Server != "" && id.hash != "" { // not those that somebody makes up
			a.deps.OnWrongPassword(id.Client, from)
		}
	}
	if a.countResult(err) != nil {
		return credentials.Grant{Client: id.loggableClient()}, err
	}
	return a.newGrant(&id, password), nil
}

// retryAfterCatchUp asks once more if another node knows of a new password or name.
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
	case isDisabled(err), kind == mail.Conflict:
		result = "closed"
	case kind == mail.Denied:
		result = "wrong"
	case kind == mail.Limit:
		result = "slowed"
	}
	a.metrics.attempts.WithLabelValues(result).Inc()
	return err
}

// checkLogin looks whether a password is right, without a pause.
func (a *Authenticator) checkLogin(ctx context.Context, name, password string, from netip.Addr) (identity, error) {
	id, err := a.lookup(name)
	if err != nil {
		return id, err
	}
	return id, a.checkPassword(ctx, &id, password, from)
}

// checkPassword says whether it is the password of somebody who was found.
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

// comparePassword asks whoever knows the password, when it is his turn. Meanwhile another session of the
// same client may have had the answer.
func (a *Authenticator) comparePassword(ctx context.Context, cfg *settings, id *identity, password string, key cacheKey, from netip.Addr) (bool, error) {
	switch {
	case password == "" || len(password) > pwhash.MaxPasswordBytes:
		return false, nil
	case id.hash == "" && id.account != nil && id.Server == "" && len(cfg.Radius.Servers) > 0:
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

// rehash keeps a password that came from another system as our own are. If it fails, the next login
// tries again.
func (a *Authenticator) rehash(ctx context.Context, id *identity, password string) {
	ctx, cancel := context.WithTimeout(ctx, rehashTimeout)
	defer cancel()
	newHash := pwhash.New(normalizePassword(password), a.randomBytes(pwhash.SaltBytes))
	err := command.Do(ctx, a.deps.Proposer, credentials.Renew{Login: id.Login, Server: id.Server, OldHash: id.hash, Hash: newHash})
	if err != nil {
		a.deps.Log.Info("cannot upgrade password hash; will retry at the next login", "client", id.Client.String(), "form", id.hash.Scheme(), "error", err)
	}
}
