// Package auth finds out who it is that gives a name and a password. It knows no mail: SMTP asks
// it now, and whoever else lets customers in.
//
// A password is looked for in what was right or wrong before (memory.go), then compared with what is
// kept (package credentials), or asked for elsewhere (radius.go). Who guesses is made to wait (guesses.go).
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
	Keeper    command.Proposer

	// Fresh returns when this node knows what the others knew a second ago; nil: there are no others.
	Fresh func(context.Context) error

	// Wrong hears of each wrong password of a customer's server that has one, and where it came from; nil: nobody does. It
	// never waits.
	Wrong func(relay.Client, netip.Addr)

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Bounds that nobody needs to set.
const (
	pause       = time.Second // a wrong password is answered after this, so that no time tells why
	maxWaiting  = 1000        // clients that wait for a check
	longestWait = 20 * time.Second
	renewWithin = 3 * time.Second
	secretLen   = 26 // of 32 characters each: 130 bits
)

// Desk is a node's. Make it with New.
type Desk struct {
	deps     Deps
	set      atomic.Pointer[settings]
	m        metrics
	memory   memory
	guesses  guesses
	radius   radiusClient
	rechecks recheckTable
	checks   chan struct{} // holds a token for each check under way
	waiting  atomic.Int64  // for one

	attempts *semaphores // attempts in progress, by network
	hashing  *semaphores // shares of checks; see hashSlot

	drawing sync.Mutex // guards chance
	chance  io.Reader
}

type settings struct {
	Config
	trusted []netip.Prefix
}

type metrics struct {
	asked    *prometheus.CounterVec
	checks   prometheus.Counter
	guessing *prometheus.CounterVec
}

// New makes a desk.
func New(c Config, d Deps) *Desk {
	desk := &Desk{deps: d, checks: make(chan struct{}, c.Checks), chance: host.Bytes(d.Host.Rand("signin")), m: metrics{
		asked: d.Metrics.CounterVecWithValues("signin_total", "Login attempts, by result: right, wrong, closed (correct password, but the account is disabled or the secret was "+
			"revoked), slowed (rate limited without a check) or failed (could not be checked).", "result", "right", "wrong", "closed", "slowed", "failed"),
		checks:   d.Metrics.Counter("signin_checks_total", "Password checks that were not answered from the cache."),
		guessing: d.Metrics.CounterVecWithValues("signin_guessing_total", "Times that password guessing triggered the rate limit, for one client address or for one account across many addresses.", "by", "address", "account"),
	}}
	desk.attempts, desk.hashing = newSemaphores(maxAttempts), newSemaphores(max(1, c.Checks-1))
	desk.memory.init(desk.draw(32))
	desk.guesses.init(desk.alarm)
	desk.radius.init(d, desk.draw)
	desk.SetConfig(c)
	return desk
}

// SetConfig takes new settings, but for the number of checks.
func (d *Desk) SetConfig(c Config) {
	trusted, _ := mail.ParseNetworks(c.Trusted) // Check has seen them
	d.set.Store(&settings{c, trusted})
}

func (d *Desk) draw(n int) []byte {
	d.drawing.Lock()
	defer d.drawing.Unlock()
	b := make([]byte, n)
	io.ReadFull(d.chance, b) // never fails
	return b
}

// Secret makes up a password that nobody can guess and anybody can type.
func (d *Desk) Secret() string {
	const letters = "abcdefghijkmnpqrstuvwxyz23456789"
	b := d.draw(secretLen)
	for i := range b {
		b[i] = letters[b[i]%byte(len(letters))]
	}
	return string(b)
}

// Keep makes the form in which a password is kept. scram: SCRAM-SHA-256 is to work with it, too.
// drawn: it comes from Secret.
func (d *Desk) Keep(ctx context.Context, password string, scram, drawn bool) (pwhash.Hash, error) {
	free, err := d.place(ctx)
	if err != nil {
		return "", err
	}
	defer free()
	password = written(password)
	salt := d.draw(pwhash.SaltBytes)
	if !scram {
		return pwhash.New(password, salt), nil
	}
	h, err := pwhash.NewScram(password, salt, drawn)
	if err != nil {
		return "", mail.Fail(mail.Invalid, err.Error())
	}
	return h, nil
}

// place waits until a password may be computed.
func (d *Desk) place(ctx context.Context) (free func(), err error) {
	if d.waiting.Add(1) > maxWaiting {
		d.waiting.Add(-1)
		return nil, mail.Fail(mail.Limit, errBusy.Error())
	}
	defer d.waiting.Add(-1)
	late := time.NewTimer(longestWait)
	defer late.Stop()
	select {
	case d.checks <- struct{}{}:
		return func() { <-d.checks }, nil
	case <-late.C:
		return nil, mail.Fail(mail.Limit, errBusy.Error())
	case <-ctx.Done():
		return nil, unavailable(ctx.Err())
	}
}

func unavailable(err error) error {
	return &mail.Error{Op: "authenticate", Kind: mail.Unavailable, Err: err}
}

// alarm is called when somebody begins to be made to wait.
func (d *Desk) alarm(by, what string) {
	d.m.guessing.WithLabelValues(by).Inc()
	d.deps.Log.Warn("password guessing detected; rate limiting logins", by, what)
}

// AtHome reports whether a customer has logged in at this node from an address lately.
func (d *Desk) AtHome(login mail.Login, from netip.Addr) bool {
	d.guesses.mu.Lock()
	defer d.guesses.mu.Unlock()
	return d.guesses.atHome(home{login: login, from: networkOf(from)})
}

// Authenticate checks a name and a password from a client address. Its errors are *mail.Error:
// Denied for a wrong name or password, Limit and Unavailable if the client must retry, and Conflict for a
// secret that was revoked with its issuer. After an error the grant holds only the client, which is safe to
// log; see client.known.
func (d *Desk) Authenticate(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error) {
	began := time.Now()
	who, err := d.ask(ctx, name, password, from)
	if mail.KindOf(err) == mail.Denied && !isClosed(err) {
		if err := host.Sleep(ctx, pause-time.Since(began)); err != nil {
			return credentials.Grant{Client: who.known()}, unavailable(err)
		}
		who, err = d.again(ctx, who, name, password, from, err)
		if d.deps.Wrong != nil && mail.KindOf(err) == mail.Denied && !isClosed(err) && who.Server != "" && who.hash != "" { // not those that somebody makes up
			d.deps.Wrong(who.Client, from)
		}
	}
	if d.count(err) != nil {
		return credentials.Grant{Client: who.known()}, err
	}
	return d.grant(&who, password), nil
}

// again asks once more if another node knows of a new password or name.
func (d *Desk) again(ctx context.Context, was client, name, password string, from netip.Addr, denied error) (client, error) {
	if d.deps.Fresh == nil {
		return was, denied
	}
	if err := d.deps.Fresh(ctx); err != nil {
		return was, unavailable(err)
	}
	if is, err := d.find(name); err != nil || is.hash == was.hash && is.Client == was.Client {
		return was, errors.Join(denied, err)
	}
	return d.ask(ctx, name, password, from)
}

func (d *Desk) count(err error) error {
	result := "failed"
	switch kind := mail.KindOf(err); {
	case err == nil:
		result = "right"
	case isClosed(err), kind == mail.Conflict:
		result = "closed"
	case kind == mail.Denied:
		result = "wrong"
	case kind == mail.Limit:
		result = "slowed"
	}
	d.m.asked.WithLabelValues(result).Inc()
	return err
}

// ask looks whether a password is right, without a pause.
func (d *Desk) ask(ctx context.Context, name, password string, from netip.Addr) (client, error) {
	who, err := d.find(name)
	if err != nil {
		return who, err
	}
	return who, d.judge(ctx, &who, password, from)
}

// judge says whether it is the password of somebody who was found.
func (d *Desk) judge(ctx context.Context, who *client, password string, from netip.Addr) error {
	set := d.set.Load()
	proof := d.memory.proof(who, password)
	was := d.memory.recall(proof, set.Remember)
	if was == wrong {
		return who.denied()
	}
	if d.guesses.skipsLimit(set, who, from, was == right) && !d.recheckRejected(who, password) {
		return who.open()
	}
	return d.limited(ctx, set, who, from, func() error { return d.verify(ctx, set, who, password, proof, from) })
}

// verify checks a password and records the result. It runs under the wrong-password limit.
func (d *Desk) verify(ctx context.Context, set *settings, who *client, password string, proof proof, from netip.Addr) error {
	switch d.memory.recall(proof, set.Remember) {
	case right:
		if d.recheckRejected(who, password) {
			break
		}
		d.guesses.right(who, from)
		return who.open()
	case wrong:
		return who.denied()
	}
	yes, err := d.compare(ctx, set, who, password, proof, from)
	if err != nil {
		// RADIUS servers delay a rejection, so a client that hangs up early has learned the answer.
		if who.elsewhere() && errors.Is(ctx.Err(), context.Canceled) {
			d.guesses.wrong(set, who, from)
		}
		return err
	}
	if !yes {
		if d.memory.note(proof, wrong, who.elsewhere()) {
			d.guesses.wrong(set, who, from)
		}
		return who.denied()
	}
	d.memory.note(proof, right, who.elsewhere())
	d.guesses.right(who, from)
	return who.open()
}

// compare asks whoever knows the password, when it is his turn. Meanwhile another session of the
// same client may have had the answer.
func (d *Desk) compare(ctx context.Context, set *settings, who *client, password string, proof proof, from netip.Addr) (bool, error) {
	switch {
	case password == "" || len(password) > pwhash.MaxPassword:
		return false, nil
	case who.hash == "" && who.account != nil && who.Server == "" && len(set.Radius.Servers) > 0:
		return d.askRadius(ctx, &set.Radius, who.Login, password)
	case who.hash == "":
		return false, nil
	}
	free, err := d.hashSlot(ctx, who, from)
	if err != nil {
		return false, err
	}
	defer free()
	if was := d.memory.recall(proof, set.Remember); was != unseen {
		return was == right, nil
	}
	yes, err := anyOf(spellings(password), func(p string) (bool, error) {
		d.m.checks.Inc()
		return who.hash.Is(p)
	})
	if err != nil {
		return false, unavailable(fmt.Errorf("cannot read the secret of %s: %w", who.Client, err))
	}
	if yes && !who.hash.Lasts() {
		d.renew(ctx, who, password)
	}
	return yes, nil
}

// renew keeps a password that came from another system as our own are. If it fails, the next login
// tries again.
func (d *Desk) renew(ctx context.Context, who *client, password string) {
	ctx, cancel := context.WithTimeout(ctx, renewWithin)
	defer cancel()
	better := pwhash.New(written(password), d.draw(pwhash.SaltBytes))
	err := command.Do(ctx, d.deps.Keeper, credentials.Renew{Login: who.Login, Server: who.Server, Was: who.hash, Hash: better})
	if err != nil {
		d.deps.Log.Info("cannot upgrade password hash; will retry at the next login", "client", who.Client.String(), "form", who.hash.Form(), "error", err)
	}
}
